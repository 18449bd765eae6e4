// spindle IMAGE MOUNTPOINT [unpaced]: a model of a hard disk, as a FUSE file system with four files. An unpaced disk only
// counts: it never waits, and a power cut undoes nothing.
//
//   disk    the bytes of IMAGE, at the pace of the model
//   stats   seeks, flushes, bytes read, bytes written, and the seconds for which the disk has worked
//   cut     opening it cuts the power: a random half of the unflushed blocks is undone, and all further I/O fails
//   motor   write two numbers: after so many seconds without I/O the disk spins down, and takes so many to spin up.
//           Reading gives whether it is asleep, and how often it has spun up
#define FUSE_USE_VERSION 31
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse.h>
#include <math.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define BYTES_PER_S 180e6
#define SEEK_S 0.008
#define SCATTERED_WRITE_S 0.004
#define FLUSH_S 0.004
#define CACHE_S 0.25          // writes return at once until the cache holds so much work
#define STREAMS 16            // sequential writers that the cache keeps apart
#define READ_GAP (1 << 20)    // smaller gaps pass under the head, and need no seek
#define WRITE_GAP (1 << 18)
#define BLOCK_BYTES 4096

// The bytes that an unflushed write has replaced.
struct undo {
    struct undo *older;
    long serial;
    off_t at;
    size_t size;
    char bytes[];
};

static int image;
static off_t image_bytes;
static bool is_paced;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;  // for all below
static bool is_cut, is_dirty;
static off_t head, stream_ends[STREAMS];
static unsigned next_stream;
static double idle_at, reads_done_at, busy_s;
static double sleeps_after_s = INFINITY, spin_up_s, spins_at;
static long spin_ups;
static long seeks, flushes, read_bytes, written_bytes;
static struct undo *unflushed;

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void sleep_until(double time) {
    double left_s = time - now();
    if (is_paced && left_s > 0.001) usleep(left_s * 1e6);
}

static bool is_asleep(void) {
    return now() - fmax(idle_at, spins_at) >= sleeps_after_s;
}

// Call it with the lock. All I/O waits, also writes that the cache could take. New settings of the motor apply at once.
static void spin_up(void) {
    if (is_asleep()) {
        spins_at = now() + spin_up_s;
        spin_ups++;
    }
    while (now() < spins_at) {
        pthread_mutex_unlock(&lock);
        usleep(20000);
        pthread_mutex_lock(&lock);
    }
}

// Each of these three returns when its work will be done.
static double queue(double seconds) {
    busy_s += seconds;
    return idle_at = fmax(idle_at, now()) + seconds;
}

static double queue_read(off_t at, size_t size) {
    bool is_near = at >= head && at - head < READ_GAP;
    double seconds = (is_near ? (at - head) / BYTES_PER_S : SEEK_S) + size / BYTES_PER_S;
    seeks += !is_near;
    read_bytes += size;
    head = at + size;
    queue(seconds);
    return reads_done_at = fmax(reads_done_at, now()) + seconds;  // reads overtake cached writes
}

static double queue_write(off_t at, size_t size) {
    written_bytes += size;
    is_dirty = true;
    for (int stream = 0; stream < STREAMS; stream++) {
        off_t gap = at - stream_ends[stream];
        if (stream_ends[stream] && gap >= 0 && gap < WRITE_GAP) {
            stream_ends[stream] = at + size;
            return queue((gap + size) / BYTES_PER_S);
        }
    }
    stream_ends[next_stream++ % STREAMS] = at + size;
    return queue(SCATTERED_WRITE_S + size / BYTES_PER_S);
}

static void remember(off_t at, size_t size) {
    struct undo *undo = malloc(sizeof *undo + size);
    assert(undo);
    *undo = (struct undo){unflushed, written_bytes, at, size};
    if (pread(image, undo->bytes, size, at) != (ssize_t)size) abort();
    unflushed = undo;
}

static void forget_up_to(long serial) {
    struct undo **link = &unflushed;
    while (*link && (*link)->serial > serial) link = &(*link)->older;
    while (*link) {
        struct undo *undo = *link;
        *link = undo->older;
        free(undo);
    }
}

static void cut_power(void) {
    is_cut = true;
    for (struct undo *undo = unflushed; undo; undo = undo->older) {
        for (size_t at = 0; at < undo->size; at += BLOCK_BYTES) {
            ssize_t size = MIN(undo->size - at, BLOCK_BYTES);
            if (rand() % 2 && pwrite(image, undo->bytes + at, size, undo->at + at) != size) abort();
        }
    }
    forget_up_to(written_bytes);
}

static int on_getattr(const char *path, struct stat *stat, struct fuse_file_info *file) {
    *stat = (struct stat){
        .st_mode = strcmp(path, "/") ? S_IFREG | 0600 : S_IFDIR | 0700,
        .st_nlink = 1,
        .st_size = strcmp(path, "/disk") ? BLOCK_BYTES : image_bytes,
    };
    return 0;
}

static int on_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1;
    pthread_mutex_lock(&lock);
    if (!strcmp(path, "/cut")) cut_power();
    pthread_mutex_unlock(&lock);
    return 0;
}

static int on_read(const char *path, char *bytes, size_t size, off_t at, struct fuse_file_info *file) {
    int result = -EIO;
    double done_at = 0;
    pthread_mutex_lock(&lock);
    if (!strcmp(path, "/motor")) {
        result = at ? 0 : snprintf(bytes, size, "%d %ld\n", is_asleep(), spin_ups);
    } else if (strcmp(path, "/disk")) {
        result = at ? 0 : snprintf(bytes, size, "%ld %ld %ld %ld %f\n", seeks, flushes, read_bytes, written_bytes, busy_s);
    } else if (!is_cut) {
        spin_up();
        done_at = queue_read(at, size);
        result = pread(image, bytes, size, at);
    }
    pthread_mutex_unlock(&lock);
    sleep_until(done_at);
    return result;
}

static int on_write(const char *path, const char *bytes, size_t size, off_t at, struct fuse_file_info *file) {
    int result = -EIO;
    double done_at = 0;
    pthread_mutex_lock(&lock);
    if (!strcmp(path, "/motor")) {
        char text[64] = "";
        memcpy(text, bytes, MIN(size, sizeof text - 1));
        result = sscanf(text, "%lf %lf", &sleeps_after_s, &spin_up_s) == 2 ? (int)size : -EINVAL;
        spins_at = fmin(spins_at, now() + spin_up_s);
    } else if (!is_cut) {
        spin_up();
        done_at = queue_write(at, size);
        if (is_paced) remember(at, size);
        result = pwrite(image, bytes, size, at);
    }
    pthread_mutex_unlock(&lock);
    sleep_until(done_at - CACHE_S);
    return result;
}

// A flush covers only the writes that came before it began.
static int on_fsync(const char *path, int only_data, struct fuse_file_info *file) {
    double done_at = 0;
    pthread_mutex_lock(&lock);
    long covered = written_bytes;
    if (is_dirty) {
        is_dirty = false;
        flushes++;
        head = 0;
        memset(stream_ends, 0, sizeof stream_ends);
        done_at = queue(FLUSH_S);
    }
    pthread_mutex_unlock(&lock);
    sleep_until(done_at);

    pthread_mutex_lock(&lock);
    forget_up_to(covered);
    int result = is_cut ? -EIO : 0;
    pthread_mutex_unlock(&lock);
    return result;
}

int main(int count, char **arguments) {
    assert(count >= 3);
    is_paced = count == 3;
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    image = open(arguments[1], O_RDWR);
    assert(image >= 0);
    image_bytes = lseek(image, 0, SEEK_END);
    srand(getpid());
    struct fuse_operations operations = {
        .getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .fsync = on_fsync,
    };
    char *in_foreground[] = {arguments[0], "-f", arguments[2], NULL};
    return fuse_main(3, in_foreground, &operations, NULL);
}
