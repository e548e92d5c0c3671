/* Signatures for links of other protocols, with the keys of kl_file_column_links_start. Any thread. */
#ifndef KL_FILE_COLUMN_LINK_H
#define KL_FILE_COLUMN_LINK_H

#include "file_column/file_column.h"

/* Appends the signature that kl_file_column_check_link accepts. Positive ids are reserved for the links of FILE_URL. */
void kl_file_column_put_signature(struct kl_slice subject, int64_t id, int64_t expires_s, struct kl_buf *out);

#endif
