/* Lock modes. storage/writer/locks/locks.c defines which of them conflict. */
#ifndef KL_SQL_PLAN_LOCK_MODE_H
#define KL_SQL_PLAN_LOCK_MODE_H

enum kl_lock_mode {
    /* PostgreSQL's row lock modes, from weakest to strongest */
    KL_LOCK_KEY_SHARE,
    KL_LOCK_SHARE,
    KL_LOCK_NO_KEY_UPDATE,
    KL_LOCK_UPDATE,
    KL_LOCK_WRITE_ROW, /* NO KEY UPDATE, taken by a write */
    KL_LOCK_WRITE_KEY, /* UPDATE, taken by a write */
    KL_LOCK_DUPLICATE, /* taken for one statement that finds a duplicate key; conflicts only with writes */
    /* PostgreSQL's table lock modes. Queries take no table lock, so ACCESS EXCLUSIVE is the same as EXCLUSIVE. */
    KL_LOCK_ROW_SHARE,
    KL_LOCK_ROW_EXCLUSIVE,
    KL_LOCK_SHARE_UPDATE_EXCLUSIVE,
    KL_LOCK_TABLE_SHARE,
    KL_LOCK_SHARE_ROW_EXCLUSIVE,
    KL_LOCK_EXCLUSIVE,
    /* advisory locks */
    KL_LOCK_ADVISORY_SHARE,
    KL_LOCK_ADVISORY_EXCLUSIVE,
};

#endif
