/* Posts the commands of clients' transactions, for which accounts take turns (storage/writer/turns.h). */
#ifndef KL_TXN_COMMAND_TURN_H
#define KL_TXN_COMMAND_TURN_H

#include "txn/txn.h"

/* Works like kl__txn_command_post, but takes a turn of `account` if the command shares a batch on a single writer. */
enum kl_rc kl__txn_command_post_in_turn(struct kl__txn_command *c, uint64_t account);

#endif
