/* A guest that checks its hypervisor. It replaces the BIOS of QEMU's "pc" machine.
 *
 * Each step verifies and rewrites some pages of RAM, verifies and rewrites one block of a virtio disk,
 * flushes the disk, and then reports the step on the debug console. lab/guests/checking_guest.py builds this file,
 * defines the constants that both sides need, and describes the layout of the disks.
 */
#include <stdint.h>

#define PAGE 4096
#define SECTOR 512
#define WORDS(bytes) ((bytes) / sizeof(uint32_t))
#define barrier() __asm__ volatile("" ::: "memory")

/* Written by QEMU's loader device at SETTINGS_ADDRESS. */
struct settings {
    uint32_t pages;          /* size of the working set */
    uint32_t pages_per_step;
    uint32_t ticks_per_step; /* sleep after each step */
    uint32_t ballast_pages;  /* after the working set; written once, so that QEMU has to send them */
};

/* virtio-blk, through the legacy PCI interface of the virtio specification. */
#define MAX_DISKS 3
#define QUEUES_ADDRESS 0x10000
#define QUEUE_BYTES 0x8000   /* holds 1024 entries, QEMU's maximum */
#define VIRTIO_BLK_ID 0x10011af4
enum { GUEST_FEATURES = 4, QUEUE_PFN = 8, QUEUE_SIZE = 12, QUEUE_SELECT = 14, QUEUE_NOTIFY = 16, DEVICE_STATUS = 18 };
enum { STATUS_DRIVER = 3, STATUS_DRIVER_OK = 7, FEATURE_FLUSH = 1 << 9 };
enum { DESC_NEXT = 1, DESC_WRITE = 2, AVAIL_NO_INTERRUPT = 1 };
enum { REQUEST_READ = 0, REQUEST_WRITE = 1, REQUEST_FLUSH = 4 };

struct descriptor {
    uint64_t address;
    uint32_t length;
    uint16_t flags, next;
};

struct ring_header {
    uint16_t flags, index;
};

struct disk {
    struct descriptor *descriptors;
    volatile struct ring_header *available, *used;
    struct { uint32_t type, reserved; uint64_t sector; } request;
    volatile uint8_t status;
    uint16_t port;
};

struct guest {
    struct disk disks[MAX_DISKS];
    uint32_t written[WORDS(BLOCK_BYTES)], read[WORDS(BLOCK_BYTES)];
    uint32_t disk_count, next_page;
    uint32_t step, passes, bad_pages, bad_blocks;
};

/* In 16-bit code the assembler truncates constant addresses to 16 bits, so the state lies below 64 KiB. */
#define GUEST_ADDRESS 0x2000
_Static_assert(GUEST_ADDRESS + sizeof(struct guest) <= 0xf000, "the last 4 KiB are the stack");
#define GUEST ((struct guest *)GUEST_ADDRESS)
#define SETTINGS ((volatile struct settings *)SETTINGS_ADDRESS)

static void out8(uint16_t port, uint8_t value) { __asm__ volatile("outb %0, %1" ::"a"(value), "d"(port)); }
static void out16(uint16_t port, uint16_t value) { __asm__ volatile("outw %0, %1" ::"a"(value), "d"(port)); }
static void out32(uint16_t port, uint32_t value) { __asm__ volatile("outl %0, %1" ::"a"(value), "d"(port)); }

static uint16_t in16(uint16_t port)
{
    uint16_t value;
    __asm__ volatile("inw %1, %0" : "=a"(value) : "d"(port));
    return value;
}

static uint32_t in32(uint16_t port)
{
    uint32_t value;
    __asm__ volatile("inl %1, %0" : "=a"(value) : "d"(port));
    return value;
}

/* Timer */

static void start_timer(void)
{
    uint16_t divisor = 1193182 / TICKS_PER_SECOND;

    /* Disable the local APIC (MSR 0x1b), which connects the PIC to the CPU. */
    __asm__ volatile("wrmsr" ::"c"(0x1b), "a"(0xfee00100), "d"(0));
    out8(0x20, 0x11);           /* PIC: initialize, */
    out8(0x21, 8);              /* first vector, */
    out8(0x21, 4);              /* cascade, */
    out8(0x21, 3);              /* auto-EOI, */
    out8(0x21, 0xfe);           /* mask all but the timer */
    out8(0x43, 0x34);           /* PIT: channel 0 is a rate generator */
    out8(0x40, divisor);
    out8(0x40, divisor >> 8);
}

static void sleep_one_tick(void) { __asm__ volatile("sti; hlt; cli" ::: "memory"); }

/* Disks */

static void select_pci_register(uint32_t slot, uint32_t offset) { out32(0xcf8, 1u << 31 | slot << 11 | offset); }

/* The layout depends on the queue's size, which a legacy driver cannot choose. */
static void create_queue(struct disk *disk, uint32_t address)
{
    out16(disk->port + QUEUE_SELECT, 0);
    uint32_t size = in16(disk->port + QUEUE_SIZE);
    uint32_t available = address + size * sizeof(struct descriptor);
    uint32_t end = available + sizeof(struct ring_header) + size * sizeof(uint16_t);

    for (uint32_t at = available; at < end; at += sizeof(uint32_t)) /* a reset keeps the RAM */
        *(volatile uint32_t *)at = 0;
    disk->descriptors = (struct descriptor *)address;
    disk->available = (struct ring_header *)available;
    disk->available->flags = AVAIL_NO_INTERRUPT;
    disk->used = (struct ring_header *)((end + PAGE - 1) / PAGE * PAGE);
    disk->used->index = 0;
    out32(disk->port + QUEUE_PFN, address / PAGE);
}

static void attach_disks(void)
{
    for (uint32_t slot = 0; slot < 32 && GUEST->disk_count < MAX_DISKS; slot++) {
        select_pci_register(slot, 0);
        if (in32(0xcfc) != VIRTIO_BLK_ID)
            continue;
        struct disk *disk = &GUEST->disks[GUEST->disk_count++];
        disk->port = 0xc000 + slot * 0x100;
        select_pci_register(slot, 0x10); /* BAR 0 */
        out32(0xcfc, disk->port);
        select_pci_register(slot, 4);    /* command: I/O space, bus master */
        out16(0xcfc, 5);
        out8(disk->port + DEVICE_STATUS, STATUS_DRIVER);
        out32(disk->port + GUEST_FEATURES, FEATURE_FLUSH);
        create_queue(disk, QUEUES_ADDRESS + (GUEST->disk_count - 1) * QUEUE_BYTES);
        out8(disk->port + DEVICE_STATUS, STATUS_DRIVER_OK);
    }
}

/* Submit one request and wait for it. An I/O error counts as a bad block. */
static void submit(struct disk *disk, uint32_t type, uint32_t slot, uint32_t *block)
{
    disk->request.type = type;
    disk->request.sector = slot * (SLOT_BYTES / SECTOR);
    disk->status = 0xff;
    disk->descriptors[0] = (struct descriptor){(uint32_t)&disk->request, 16, DESC_NEXT, block ? 1 : 2};
    disk->descriptors[1] = (struct descriptor){
        (uint32_t)block, BLOCK_BYTES, DESC_NEXT | (type == REQUEST_READ ? DESC_WRITE : 0), 2};
    disk->descriptors[2] = (struct descriptor){(uint32_t)&disk->status, 1, DESC_WRITE, 0};
    barrier();
    disk->available->index++; /* every entry of the ring stays 0: the first descriptor */
    barrier();
    out16(disk->port + QUEUE_NOTIFY, 0);
    while (disk->used->index != disk->available->index)
        sleep_one_tick();
    barrier();
    if (disk->status != 0)
        GUEST->bad_blocks++;
}

/* After a cold start, continue from the newest block on the disks. */
static void find_last_step(void)
{
    for (uint32_t number = 0; number < GUEST->disk_count; number++)
        for (uint32_t slot = 0; slot < SLOTS; slot++) {
            submit(&GUEST->disks[number], REQUEST_READ, slot, GUEST->read);
            if (GUEST->read[0] > GUEST->step)
                GUEST->step = GUEST->read[0];
        }
}

/* Verify the block before overwriting it, so that a later write never hides a lost one. */
static void rewrite_block(uint32_t step)
{
    struct disk *disk = &GUEST->disks[step % GUEST->disk_count];
    uint32_t slot = step / GUEST->disk_count % SLOTS;
    uint32_t lap = GUEST->disk_count * SLOTS;
    uint32_t previous = step > lap ? step - lap : 0;
    uint32_t bad = 0;

    submit(disk, REQUEST_READ, slot, GUEST->read);
    for (uint32_t word = 0; word < WORDS(BLOCK_BYTES); word += WORDS(SECTOR)) {
        bad |= GUEST->read[word] != previous;
        GUEST->written[word] = step;
    }
    GUEST->bad_blocks += bad;
    submit(disk, REQUEST_WRITE, slot, GUEST->written);
    submit(disk, REQUEST_FLUSH, 0, 0);
}

/* RAM */

/* A page starts with its address plus the number of passes. The first pass only writes. */
static void rewrite_pages(void)
{
    uint32_t address = RAM_ADDRESS + GUEST->next_page * PAGE, end = RAM_ADDRESS + SETTINGS->pages * PAGE;
    uint32_t passes = GUEST->passes;

    for (uint32_t left = SETTINGS->pages_per_step; left; left--) {
        volatile uint32_t *page = (uint32_t *)address;
        if (*page != address + passes && passes)
            GUEST->bad_pages++;
        *page = address + passes + 1;
        address += PAGE;
        if (address == end) {
            address = RAM_ADDRESS;
            passes++;
        }
    }
    GUEST->passes = passes;
    GUEST->next_page = (address - RAM_ADDRESS) / PAGE;
}

static void fill_ballast(void)
{
    uint32_t address = RAM_ADDRESS + SETTINGS->pages * PAGE;

    for (uint32_t left = SETTINGS->ballast_pages; left; left--, address += PAGE)
        *(volatile uint32_t *)address = address;
}

/* Reports */

static void print_hex(uint32_t value)
{
    if (value > 15)
        print_hex(value >> 4);
    value &= 15;
    out8(REPORT_PORT, value < 10 ? '0' + value : 'a' + value - 10);
}

static void print_field(char prefix, uint32_t value)
{
    out8(REPORT_PORT, prefix);
    print_hex(value);
}

static void report(void)
{
    print_field('>', GUEST->step);
    print_field(' ', GUEST->passes);
    print_field(' ', GUEST->bad_pages);
    print_field(' ', GUEST->bad_blocks);
    out8(REPORT_PORT, '\n');
}

void run(void)
{
    for (uint32_t word = 0; word < WORDS(sizeof(struct guest)); word++) /* a reset keeps the RAM */
        ((volatile uint32_t *)GUEST)[word] = 0;
    for (uint32_t word = 0; word < WORDS(BLOCK_BYTES); word++)
        GUEST->written[word] = FILLER * 0x01010101u;
    fill_ballast();
    start_timer();
    attach_disks();
    find_last_step();
    for (;;) {
        rewrite_pages();
        GUEST->step++;
        if (GUEST->disk_count)
            rewrite_block(GUEST->step);
        report();
        for (uint32_t tick = 0; tick < SETTINGS->ticks_per_step; tick++)
            sleep_one_tick();
    }
}
