/* The privileges on sequences. They are further bits in the privileges of the table that has the counter: a standalone
 * sequence, or a table with serial or identity columns, whose sequences all have the same privileges. Any thread. */
#ifndef KL_CATALOG_SEQUENCE_PRIVILEGE_H
#define KL_CATALOG_SEQUENCE_PRIVILEGE_H

#include "catalog/privilege.h"

/* The values are stored on disk, and continue KL_PRIVILEGE_ALL. */
enum kl_sequence_privilege {
    KL_SEQUENCE_SELECT = 32,
    KL_SEQUENCE_USAGE = 64,
    KL_SEQUENCE_UPDATE = 128,
    KL_SEQUENCE_ADVANCE = KL_SEQUENCE_USAGE | KL_SEQUENCE_UPDATE, /* either one allows nextval() */
    KL_SEQUENCE_PRIVILEGES = KL_SEQUENCE_SELECT | KL_SEQUENCE_ADVANCE
};

/* Returns the name of the sequence whose counter is in column `c` of t, or an empty slice if there is none. */
struct kl_slice kl_column_sequence_name(const struct kl_table *t, const struct kl_column *c);
/* Appends the statements that restore the privileges of t's sequences, each preceded by a semicolon and a newline. */
void kl_sequence_privileges_text(const struct kl_table *t, struct kl_buf *out);

#endif
