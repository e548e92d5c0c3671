/* Positions in the Raft log, for code that stores them without calling Raft. */
#ifndef KL_RAFT_POSITION_H
#define KL_RAFT_POSITION_H

#include <stdint.h>

/* A position in the Raft log. Index 0 means no entry. */
struct kl_position {
    uint64_t index, term;
};

#endif
