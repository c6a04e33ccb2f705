/* Preloaded into User-Mode Linux 6.1, to adapt it to newer processors and to running as PID 1. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/uio.h>
#include <unistd.h>

#define XSTATE_BV 512               /* offset of the bitmap of the components that an XSAVE area holds */
#define AMX_COMPONENTS (3ULL << 17) /* the tile configuration and data */

static long (*real_ptrace)(enum __ptrace_request, ...);
static int (*real_kill)(pid_t, int);

/* Static, because the kernel's stacks are small. Only the kernel's one thread calls ptrace. */
static uint64_t area[65536 / 8];
static size_t area_size;

/* Resolved at load time: dlsym allocates memory, which UML's own stacks and signals do not allow. */
__attribute__((constructor)) static void resolve(void)
{
    real_ptrace = dlsym(RTLD_NEXT, "ptrace");
    real_kill = dlsym(RTLD_NEXT, "kill");
}

/* UML's buffer for a process's registers is too small for a processor with AMX, and the host refuses a partial
 * write. Pad it. The tiles stay in their initial state; no program in a node uses them. */
static long set_xstate(pid_t pid, struct iovec *given)
{
    struct iovec whole = {area, sizeof area};
    if (!area_size) {
        if (real_ptrace(PTRACE_GETREGSET, pid, NT_X86_XSTATE, &whole) < 0)
            return -1;
        area_size = whole.iov_len;
        memset(area, 0, sizeof area);
    }
    if (given->iov_len >= area_size)
        return real_ptrace(PTRACE_SETREGSET, pid, NT_X86_XSTATE, given);
    memcpy(area, given->iov_base, given->iov_len);
    area[XSTATE_BV / 8] &= ~AMX_COMPONENTS;
    whole.iov_len = area_size;
    return real_ptrace(PTRACE_SETREGSET, pid, NT_X86_XSTATE, &whole);
}

long ptrace(enum __ptrace_request request, ...)
{
    va_list arguments;
    va_start(arguments, request);
    pid_t pid = va_arg(arguments, pid_t);
    void *address = va_arg(arguments, void *), *data = va_arg(arguments, void *);
    va_end(arguments);
    if (request == PTRACE_SETREGSET && (uintptr_t)address == NT_X86_XSTATE)
        return set_xstate(pid, data);
    return real_ptrace(request, pid, address, data);
}

/* After a panic, UML sends itself SIGABRT until it dies. PID 1 ignores that signal, and would spin forever. */
int kill(pid_t pid, int signal)
{
    if (signal == SIGABRT && pid == getpid())
        _exit(128 + SIGABRT);
    return real_kill(pid, signal);
}
