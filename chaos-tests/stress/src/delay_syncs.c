// Usage: delay-syncs RULES COUNTER PROGRAM [ARGUMENT...]
//
// Becomes PROGRAM, under the same process id. A child holds each of its fsync and fdatasync calls back for as long as the file
// RULES says at that moment, and appends a byte to COUNTER for each call that it holds. A line of RULES is "MILLISECONDS:FOLDER";
// an empty folder stands for all files. It uses seccomp's notifications (Linux 5.5), which reach static programs too.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { HELD_MAX = 256, POLL_MS = 10 };
// SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV of Linux 5.19, which older headers lack.
enum { WAIT_KILLABLE = 1 << 5 };

struct call {
    __u64 id;
    long long began_ms;
    char path[PATH_MAX];
};

static void fail(const char *what) {
    fprintf(stderr, "delay-syncs: %s: %m\n", what);
    _exit(1);
}

static long long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static long long delay_ms(const char *rules, const char *path) {
    FILE *file = fopen(rules, "r");
    if (!file) return 0;
    long long longest = 0;
    for (char line[PATH_MAX], *colon; fgets(line, sizeof line, file);) {
        long long ms = strtoll(line, &colon, 10);
        if (ms > longest && strncmp(path, colon + 1, strcspn(colon + 1, "\n")) == 0) longest = ms;
    }
    fclose(file);
    return longest;
}

// False if the caller was interrupted meanwhile.
static int receive(int listener, struct call *call) {
    struct seccomp_notif notice = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &notice) != 0) return 0;
    *call = (struct call){.id = notice.id, .began_ms = now_ms()};
    char link[64];
    snprintf(link, sizeof link, "/proc/%u/fd/%d", notice.pid, (int)notice.data.args[0]);
    if (readlink(link, call->path, sizeof call->path - 1) < 0) call->path[0] = 0;
    return 1;
}

static void supervise(int listener, const char *rules, int counter) {
    static struct call held[HELD_MAX];
    for (int count = 0;;) {
        struct pollfd waiting = {.fd = listener, .events = count < HELD_MAX ? POLLIN : 0};
        if (poll(&waiting, 1, count ? POLL_MS : -1) > 0 && (waiting.revents & POLLIN) && receive(listener, &held[count])) {
            if (delay_ms(rules, held[count].path) > 0 && write(counter, ".", 1) < 0) fail("cannot count");
            count++;
        }
        for (int at = count - 1; at >= 0; at--) {
            int waits = ioctl(listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &held[at].id) == 0;
            if (waits && now_ms() - held[at].began_ms < delay_ms(rules, held[at].path)) continue;
            struct seccomp_notif_resp answer = {.id = held[at].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &answer);
            held[at] = held[--count];
        }
    }
}

int main(int count, char **arguments) {
    if (count < 4) return 2;
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    int counter = open(arguments[2], O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (counter < 0) fail(arguments[2]);
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    // As with a real disk, no signal interrupts the wait. Else it would begin anew each time, and never end in a throttled node.
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER | WAIT_KILLABLE, &filter);
    if (listener < 0) listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) fail("this kernel has no seccomp notifications");
    pid_t program = getpid(), child = fork();
    if (child < 0) fail("fork");
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() == program) supervise(listener, arguments[1], counter);
        _exit(0);
    }
    execvp(arguments[3], arguments + 3);
    fail(arguments[3]);
}
