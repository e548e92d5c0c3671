/* The topic records file of a backup, which has the messages and consumer groups (topic_log/backup.h). Each record is:
 *
 *   u8 column family | s key | value
 *
 * In an encrypted backup and its log, a user's message is encrypted with that user's key, and follows its placeholder
 * under the database key. If the user's key is destroyed, the placeholder remains, so the offsets have no gaps. All
 * functions block. */
#ifndef KL_ADMIN_BACKUP_BACKUP_TOPICS_H
#define KL_ADMIN_BACKUP_BACKUP_TOPICS_H

#include "admin/backup/backup.h"
#include "topic_log/backup.h"

/* Returns false for the topic of account emails, whose tokens are secret and are not valid after a restore. */
bool kl__backup_has_messages(const struct kl_topic *t);
/* Returns false if the owner of a message has no account, as in the announcement of an erasure. An encrypted backup has
 * only the placeholder of such a message, because no erasure would destroy a key that was assigned to that name. */
bool kl__backup_has_account(struct kl_engine *e, struct kl_slice user);
/* Writes the file for the topics of a namespace, or for all if `ns` is empty. Sets *ret_file to 0 if it is empty. */
enum kl_rc kl__backup_topics(const struct kl__backup_run *run, const struct kl_cat *cat, struct kl_slice ns,
    uint32_t *ret_file, struct kl_err *err);
/* Visits the records of the file, or only checks them if `visit` is NULL. Returns KL_E_CORRUPT if one is malformed. */
enum kl_rc kl__backup_each_topic_record(
    struct kl_backup *b, uint32_t file, kl_visit_topic_record *visit, void *ctx, struct kl_err *err);

#endif
