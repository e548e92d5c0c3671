/* Syncs large files without delaying the commits on the same disk. Any thread; the function blocks. */
#ifndef KL_OS_WRITEBACK_H
#define KL_OS_WRITEBACK_H

/* Works like fsync(), including its result and errno, but passes the data to the disk in small pieces. fsync() queues
 * all of it at once, and a commit's sync of the log would wait for the whole file. */
int kl_fsync_paced(int fd);

#endif
