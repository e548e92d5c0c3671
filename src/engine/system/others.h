/* What runs at the other servers of a cluster: their rows of system.queries, .transactions and .live, and KILL. */
#ifndef KL_ENGINE_SYSTEM_OTHERS_H
#define KL_ENGINE_SYSTEM_OTHERS_H

#include "engine/shard/ask.h"
#include "engine/system/system.h"

extern const struct kl_peer_source kl__list_questions, kl__kill_questions;

bool kl__system_is_of_all(uint32_t relation); /* whether it shows the rows of all servers */
/* Adds the rows that the session may see at the others to a list in the arena, for kl__system_scan. Blocks. */
enum kl_rc kl__system_gather(struct kl_engine *e, const struct kl_session *s, uint32_t relation, struct kl_arena *arena,
    struct kl__other_rows **list, struct kl_err *err);

/* KILL LIVE QUERY (live) or KILL QUERY at this server. KL_E_NOT_FOUND. Any thread. */
enum kl_rc kl__kill_here(
    struct kl_engine *e, bool live, struct kl_slice id, const struct kl_session *s, struct kl_err *err);
/* The same at all others. False: none has found it. Blocks. */
bool kl__kill_elsewhere(struct kl_engine *e, bool live, struct kl_slice id, const struct kl_session *s);

#endif
