/* Immediate TCP acknowledgments, for a protocol that responds to only some of its messages. Such a protocol sets
 * `request_response` in its kl_net__transport_ops, and acknowledges all other input by itself. */
#ifndef KL_NET_CORE_TRANSPORT_ACK_H
#define KL_NET_CORE_TRANSPORT_ACK_H

struct kl_net__transport;

/* Acknowledges the received input now. The kernel would wait up to 40 ms for output that can carry the acknowledgment,
 * and a peer without TCP_NODELAY sends nothing meanwhile. Costs a system call and a packet. */
void kl_net__transport_ack(struct kl_net__transport *w);

#endif
