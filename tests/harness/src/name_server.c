/* Resolves each name from the file of that name in NAME_DIRECTORY, and asks no name server. The
 * file has IP addresses, or "down" for a failure, or "silent" to block until it changes. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **list) {
    char path[4096], text[256] = "", *rest;
    snprintf(path, sizeof path, "%s/%s", getenv("NAME_DIRECTORY"), name);
    for (;;) {
        FILE *file = fopen(path, "re");
        if (!file) return EAI_NONAME;
        fgets(text, sizeof text, file);
        fclose(file);
        if (strcmp(text, "silent") != 0) break;
        usleep(20000);
    }
    if (strcmp(text, "down") == 0) return EAI_AGAIN;
    __typeof__(getaddrinfo) *original = dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST,
                               .ai_socktype = hints ? hints->ai_socktype : 0};
    for (char *ip = strtok_r(text, " ", &rest); ip; ip = strtok_r(NULL, " ", &rest)) {
        if (original(ip, service, &numeric, list) != 0) abort();
        list = &(*list)->ai_next;
    }
    return 0;
}
