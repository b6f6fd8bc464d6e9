/* A library for LD_PRELOAD that moves the wall clock to December 2099. No setting lets a transaction stay open for more than 25 days, so
 * a release is recorded in the future. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  int result = syscall(SYS_clock_gettime, clock, now);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
    now->tv_sec += SECONDS_AHEAD;
  }
  return result;
}
