/* The search path of a session. Its first namespace that exists is the current one, in which new objects are created.
 * A name that is not found there is looked up in the others.
 *
 * session->ns is the current namespace, and the connection's settings hold the path. Inside a function with SET
 * search_path, session->ns is the whole path instead: names that are separated by commas, which no namespace has in its
 * name. If a routine changes the setting, its host derives the session of each later statement from the new value. */
#ifndef KL_SQL_BIND_SEARCH_PATH_H
#define KL_SQL_BIND_SEARCH_PATH_H

#include "auth/auth.h"
#include "catalog/catalog.h"

#define KL_SEARCH_PATH_MAX 32

struct kl_search_path {
    /* the first entry of the path that exists, which current_schema() returns */
    enum { KL_PATH_NAMESPACE, KL_PATH_CATALOG, KL_PATH_TEMPORARY, KL_PATH_NOTHING } head;
    size_t n;
    const char *names[KL_SEARCH_PATH_MAX]; /* namespace names in path order; the catalog owns the strings */
    size_t before_temporary; /* number of namespaces that precede pg_temp, including the session's; 0 if unlisted */
};
/* Returns true if the path skips a namespace for lack of USAGE, as in PostgreSQL. The path of a function skips none,
 * because a policy that calls it must read the same tables for every user, or fail. */
bool kl_sql_path_skips(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice ns);
/* Returns the current namespace as it was written. It need not exist. The session owns the string. */
struct kl_slice kl_sql_current_namespace(const struct kl_cat *cat, const struct kl_session *s);
/* Fills *ret with the namespaces after the current one, except the skipped ones. The list is empty for HTTP requests
 * outside functions, and inside the query of a view. */
void kl_sql_search_path(const struct kl_cat *cat, const struct kl_session *s, struct kl_search_path *ret);
/* Appends a schema to a function's path, unless it cannot contain an application's objects. Built-in objects, including
 * those of extensions, are always visible, and temporary tables never are. */
void kl_sql_add_path_name(struct kl_slice schema, struct kl_buf *path);
/* Returns a copy of that path in the arena, or NULL if it is full. */
const char *kl_sql_finish_path(const struct kl_buf *path, struct kl_arena *arena);
/* Makes a session resolve names with the current value of search_path in its settings. The arena must outlive it. */
enum kl_rc kl_sql_follow_path(
    const struct kl_cat *cat, struct kl_session *s, struct kl_arena *arena, struct kl_err *err);
/* Removes the first name from a function's path and returns it. */
struct kl_slice kl_sql_take_path_name(struct kl_slice *path);
/* Returns the session in which a binder resolves names. If kl_binder.definition_ns is not NULL, neither the caller's
 * search path nor the caller's USAGE applies, because the author of the definition chose the names. */
struct kl_session kl_sql_name_session(const struct kl_session *caller, const char *definition_ns);
/* Returns true if a string that names a relation, as the argument of nextval() does, begins with a qualifier. */
bool kl_sql__is_qualified_name(struct kl_slice text);

#endif
