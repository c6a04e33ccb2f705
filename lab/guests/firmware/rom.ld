/* A 64 KiB ROM. DS does not point at it, so the code can have neither constants nor global variables. */
SECTIONS {
    .text 0 : { *(.text*) }
    .data : { *(.rodata* .data* .bss*) }
    ASSERT(SIZEOF(.data) == 0, "the firmware cannot address static data")
    .reset 0xfff0 : { *(.reset) }
    /DISCARD/ : { *(*) }
}
