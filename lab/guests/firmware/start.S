/* Reset vector and timer interrupt of the checking guest (checker.c).
 *
 * The guest runs in real mode with 4 GiB data segments ("unreal mode"). A KVM that emulates firmware
 * instruction by instruction delivers interrupts only in real mode, and the guest needs one to sleep.
 */
        .code16
        .set ROM_SEGMENT, 0xf000
        .set STACK_TOP, 0xfff0
        .set TIMER_VECTOR, 8

        .text
start:  cli
        cld
        lgdtl %cs:gdt_pointer
        mov %cr0, %eax
        or $1, %al
        mov %eax, %cr0
        mov $8, %bx                     /* the segment limits survive the return to real mode */
        mov %bx, %ds
        mov %bx, %es
        mov %bx, %ss
        and $0xfe, %al
        mov %eax, %cr0
        xor %bx, %bx
        mov %bx, %ds
        mov %bx, %es
        mov %bx, %ss
        mov $STACK_TOP, %esp
        movw $timer, TIMER_VECTOR * 4
        movw $ROM_SEGMENT, TIMER_VECTOR * 4 + 2
        calll run

timer:  iret                            /* it only ends HLT; the PIC is in auto-EOI mode */

        .balign 8
gdt:    .quad 0
        .quad 0x008f93000000ffff        /* data, base 0, limit 4 GiB, 16-bit stack pointer */
gdt_pointer:
        .word 15
        .long ROM_SEGMENT * 16 + gdt

        .section .reset, "ax"
        ljmp $ROM_SEGMENT, $start
        .balign 16, 0

        .section .note.GNU-stack, "", @progbits
