/* Shifts the wall clock by DOLOMEDES_CLOCK_OFF_BY seconds. libfaketime cannot be used: it allocates on its first call,
   which jemalloc makes during initialisation, and the two deadlock. */

#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  long failed = syscall(SYS_clock_gettime, clock, now);
  const char *off_by = getenv("DOLOMEDES_CLOCK_OFF_BY");
  if (!failed && off_by && clock == CLOCK_REALTIME) now->tv_sec += atol(off_by);
  return (int)failed;
}
