/* Registers the sockets of connections, so that kl_process_files needs no system call for each of them. Any thread. */
#ifndef KL_OS_CONNECTIONS_H
#define KL_OS_CONNECTIONS_H

/* Registers an open socket. */
void kl_process_add_connection(int fd);
/* Unregisters a socket, if it is registered. Call it before closing the socket. */
void kl_process_remove_connection(int fd);

#endif
