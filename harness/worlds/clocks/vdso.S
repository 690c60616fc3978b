# The replacements for the clock functions of the vDSO. The assembled bytes are `vdso.CODE`:
#
#     as vdso.S -o vdso.o && objcopy --output-target=binary vdso.o vdso.bin
#
# The code gets the time with a system call, and multiplies it by `factor` (`skew.py`). For a wall clock it then
# adds `shift`, and applies the formula of `Skew.offset_ns_at`:
#
#     age = time - since
#     time + offset + (age * drift >> 32) + (strobe, if age / period is odd)
#
# `since` is also a sequence lock: it is negative while the skew's variables are being replaced.
#
# All values are nanoseconds. The code follows the calling convention, and uses no memory but the stack.

        .set SECOND, 1000000000
        .set WALL_CLOCKS, 1 << 0 | 1 << 5 | 1 << 8 | 1 << 11    # REALTIME, its COARSE and its ALARM, TAI
        .set MONOTONIC_CLOCKS, 1 << 1 | 1 << 4 | 1 << 6 | 1 << 7 | 1 << 9    # with RAW, COARSE and BOOTTIME

since:  .quad 0
offset: .quad 0
drift:  .quad 0
strobe: .quad 0
period: .quad 0
factor: .quad 0
shift:  .quad 0

        jmp     clock_gettime                   # the entry points that `vdso` jumps to, 8 bytes apart
        .balign 8
        jmp     gettimeofday
        .balign 8
        jmp     time
        .balign 8
done:   int3                                    # the return address of a call that ptrace injected

clock_gettime:                                  # edi: clock, rsi: timespec
        mov     $228, %eax
        syscall
        test    %eax, %eax
        jnz     2f
        cmp     $31, %edi                       # other clocks are devices, with negative numbers
        ja      2f
        mov     $WALL_CLOCKS | MONOTONIC_CLOCKS, %ecx
        bt      %edi, %ecx
        jnc     2f
        imul    $SECOND, (%rsi), %rax
        add     8(%rsi), %rax
        imul    factor(%rip), %rax
        mov     $WALL_CLOCKS, %ecx
        bt      %edi, %ecx
        jnc     3f
        add     shift(%rip), %rax
        mov     %rax, %r10                      # r10: time
0:      mov     since(%rip), %r11
        test    %r11, %r11
        js      0b
        mov     %r10, %r8
        sub     %r11, %r8                       # r8: age
        mov     %r8, %rax
        imulq   drift(%rip)
        shrd    $32, %rdx, %rax
        lea     (%r8, %rax), %r9                # r9: age by this clock
        mov     period(%rip), %rcx
        test    %rcx, %rcx
        jz      1f
        mov     %r8, %rax
        cqo
        idiv    %rcx
        test    $1, %al
        jz      1f
        add     strobe(%rip), %r9
1:      lea     (%r11, %r9), %rax
        add     offset(%rip), %rax
        cmp     since(%rip), %r11
        jne     0b
3:      xor     %edx, %edx
        mov     $SECOND, %ecx
        div     %rcx
        mov     %rax, (%rsi)
        mov     %rdx, 8(%rsi)
        xor     %eax, %eax
2:      ret

gettimeofday:                                   # rdi: timeval, rsi: timezone; either may be null
        push    %rdi
        test    %rsi, %rsi
        jz      1f
        xor     %edi, %edi
        mov     $96, %eax
        syscall                                 # for the zone alone
1:      call    now
        pop     %rdi
        test    %rdi, %rdi
        jz      2f
        mov     %rax, (%rdi)
        mov     %rdx, %rax
        xor     %edx, %edx
        mov     $1000, %ecx
        div     %rcx
        mov     %rax, 8(%rdi)
2:      xor     %eax, %eax
        ret

time:                                           # rdi: seconds, or null
        push    %rdi
        call    now
        pop     %rdi
        test    %rdi, %rdi
        jz      1f
        mov     %rax, (%rdi)
1:      ret

now:                                            # into rax: seconds, rdx: nanoseconds
        sub     $16, %rsp
        xor     %edi, %edi
        mov     %rsp, %rsi
        call    clock_gettime
        pop     %rax
        pop     %rdx
        ret
