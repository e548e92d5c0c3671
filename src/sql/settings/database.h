/* The names of the database. It has several, because drivers and tools have different defaults. Any other name is
 * rejected, so that a program that expects a separate database, such as a test runner, cannot change this one. */
#ifndef KL_SQL_SETTINGS_DATABASE_H
#define KL_SQL_SETTINGS_DATABASE_H

#include "auth/auth.h"

#define KL_DEFAULT_DATABASE "kalam" /* the value of current_database() without a PostgreSQL connection */

/* Sets the names for the process, which has one engine. Must be called before that engine starts. The names are
 * borrowed until it has stopped. */
void kl_database_set_names(const char *const *names, size_t n);
/* Returns true if `name` is one of those names. May be called on any thread. */
bool kl_database_has_name(struct kl_slice name);
/* Sets the patterns of the names of test databases, under the same conditions as the names. */
void kl_database_set_test_patterns(const char *const *patterns, size_t n);
/* Returns true if `name` matches one of those patterns. May be called on any thread. */
bool kl_database_is_test_name(struct kl_slice name);
/* Checks the first part of database.namespace.name. Returns KL_E_UNSUPPORTED unless it is one of those names, or the
 * session's current_database(). */
enum kl_rc kl_database_check_qualifier(const struct kl_session *s, struct kl_slice name, struct kl_err *err);

#endif
