/* The namespaces in a connection's search_path other than the session's namespace, which is the first one in the path
 * that exists. A name that is not found in the session's namespace is looked up in these. New objects are always
 * created in the session's namespace. */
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
/* Fills *ret with the session's additional namespaces. The list is empty for HTTP requests and inside the query of a
 * view. */
void kl_sql_search_path(const struct kl_cat *cat, const struct kl_session *s, struct kl_search_path *ret);

#endif
