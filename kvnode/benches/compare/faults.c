// Preloaded into the nodes by stalls.py and zones.py, so that a fault or a count can apply to one node alone.
//
// A node's syncs hang while $HUNG_DISKS holds a file that is named after its address. Its connections come from that
// address, as on a real network. On loopback they would all come from 127.0.0.1, and no firewall could tell them apart.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct sockaddr_in own_address;
static char hang_file[PATH_MAX];

// kvctl passes the library on to the nodes, so it loads it too. It has no such flag.
__attribute__((constructor)) static void find_address(int count, char **arguments) {
    char host[INET_ADDRSTRLEN];
    for (int at = 1; at + 1 < count; at++) {
        if (strcmp(arguments[at], "--listen-peer") == 0 && sscanf(arguments[at + 1], "%15[0-9.]", host) == 1) {
            own_address = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(host)};
            snprintf(hang_file, sizeof hang_file, "%s/%s", getenv("HUNG_DISKS"), host);
        }
    }
}

int connect(int socket, const struct sockaddr *target, socklen_t length) {
    if (target->sa_family == AF_INET && own_address.sin_family == AF_INET) {
        // EINVAL means that the socket is bound already.
        if (bind(socket, (struct sockaddr *)&own_address, sizeof own_address) != 0 && errno != EINVAL) return -1;
    }
    return syscall(SYS_connect, socket, target, length);
}

// The file's new length proves that a sync has hung.
static int sync_after_hang(long call, int file) {
    while (truncate(hang_file, 1) == 0) usleep(10000);
    return syscall(call, file);
}

int fsync(int file) { return sync_after_hang(SYS_fsync, file); }
int fdatasync(int file) { return sync_after_hang(SYS_fdatasync, file); }
