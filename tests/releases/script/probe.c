// The only program of the container image. It needs no C library, so the image has a few KiB.
//
//   probe serve             prints its state, and waits for a signal
//   probe read FILE         prints a file
//   probe write FILE TEXT   writes a file
//   probe remove FILE       deletes a file

enum { READ, WRITE, OPEN, PAUSE = 34, GETCWD = 79, UNLINK = 87, GETUID = 102, EXIT = 231 };
enum { WRITE_CREATE_TRUNCATE = 01101 };

static char buffer[4096];

static long call(long number, long first, long second, long third) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(first), "S"(second), "d"(third) : "rcx", "r11", "memory");
    return result;
}

static long checked(long result) {
    if (result < 0) call(EXIT, 1, 0, 0);
    return result;
}

static void put(long file, const char *text) {
    long length = 0;
    while (text[length]) length++;
    checked(call(WRITE, file, (long)text, length));
}

static void line(const char *label, const char *text) {
    put(1, label);
    put(1, text);
    put(1, "\n");
}

static void serve(char **arguments) {
    for (; *arguments; arguments++) line("argument ", *arguments);
    for (arguments++; *arguments; arguments++) line("variable ", *arguments);
    checked(call(GETCWD, (long)buffer, sizeof buffer, 0));
    line("directory ", buffer);
    char *digits = buffer + sizeof buffer - 1;
    long user = call(GETUID, 0, 0, 0);
    do *--digits = '0' + user % 10;
    while (user /= 10);
    line("user ", digits);
    for (;;) call(PAUSE, 0, 0, 0);
}

void run(long *stack) {
    char **arguments = (char **)(stack + 1);
    const char *verb = arguments[1];
    long path = (long)arguments[2];
    if (verb[0] == 's') {
        serve(arguments);
    } else if (verb[0] == 'w') {
        put(checked(call(OPEN, path, WRITE_CREATE_TRUNCATE, 0640)), arguments[3]);
    } else if (verb[2] == 'm') {
        checked(call(UNLINK, path, 0, 0));
    } else {
        long file = checked(call(OPEN, path, 0, 0));
        call(WRITE, 1, (long)buffer, checked(call(READ, file, (long)buffer, sizeof buffer)));
    }
    call(EXIT, 0, 0, 0);
}

__asm__(".globl _start\n_start: mov %rsp, %rdi\ncall run");
