#include <assert.h>
#include <limits.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int term = INT_MAX;

void commit(int index) { assert(index < 3); }
void apply(char *entry, int size) { free(entry); memset(entry, 0, size); }
void *elect(void *unused) { term++; return unused; }

int main(int count, char **arguments) {
    pthread_t thread;
    char *entry = malloc(8);
    if (!strcmp(arguments[1], "assert")) commit(17);
    if (!strcmp(arguments[1], "address")) apply(entry, count);
    if (!strcmp(arguments[1], "free")) free(entry), free(entry);
    if (!strcmp(arguments[1], "thread")) pthread_create(&thread, 0, elect, 0), pthread_detach(thread), sleep(1);
    elect(0);
}
