// Usage: delay DEVICE MS
//
// delay reads each packet from a TUN device and writes it back after MS milliseconds. It adds
// latency on kernels that lack netem.
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <poll.h>
#include <time.h>
#include <unistd.h>

enum {
	SLOTS = 4096,    // more than the device's queue of 4,000 packets
	MAX_SIZE = 1600, // bytes; larger than the MTU
	TICK_US = 3000,  // interval between batches of packets; batching saves CPU time
};

static struct packet {
	double due; // time at which to write the packet back, in milliseconds
	size_t length;
	char data[MAX_SIZE];
} ring[SLOTS];

static double now(void) {
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return (double)t.tv_sec * 1e3 + (double)t.tv_nsec / 1e6;
}

int main(int argc, char **argv) {
	if (argc != 3)
		return 2;
	struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
	strncpy(request.ifr_name, argv[1], IFNAMSIZ - 1);
	int fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
	if (fd < 0 || ioctl(fd, TUNSETIFF, &request) < 0) {
		perror("tun");
		return 2;
	}
	for (unsigned in = 0, out = 0;;) {
		struct pollfd p = {fd, POLLIN, 0};
		if (in == out)
			poll(&p, 1, -1);
		else
			usleep(TICK_US);
		for (; in - out < SLOTS; in++) {
			struct packet *next = &ring[in % SLOTS];
			ssize_t length = read(fd, next->data, MAX_SIZE);
			if (length <= 0)
				break;
			next->length = (size_t)length;
			next->due = now() + atoi(argv[2]);
		}
		for (; out != in && ring[out % SLOTS].due <= now(); out++)
			if (write(fd, ring[out % SLOTS].data, ring[out % SLOTS].length) < 0)
				perror("write");
	}
}
