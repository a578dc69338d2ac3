// Preloaded into a node. No thread can be started while the file $THREAD_LIMIT exists.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *),
                   void *argument) {
    if (access(getenv("THREAD_LIMIT"), F_OK) == 0) {
        return EAGAIN;
    }
    __typeof__(pthread_create) *next = dlsym(RTLD_NEXT, "pthread_create");
    return next(thread, attributes, run, argument);
}
