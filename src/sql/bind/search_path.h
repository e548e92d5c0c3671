/* The namespaces of a connection's search_path besides the session's own, which is the first that exists. A name that
 * the session's namespace does not have is looked for in these. What is made goes into the session's. */
#ifndef KL_SQL_BIND_SEARCH_PATH_H
#define KL_SQL_BIND_SEARCH_PATH_H

#include "auth/auth.h"
#include "catalog/catalog.h"

#define KL_SEARCH_PATH_MAX 32

struct kl_search_path {
    size_t n;
    const char *names[KL_SEARCH_PATH_MAX]; /* the catalog's, in the order of the path */
};
/* There are none over HTTP, and for the text of a view. */
void kl_sql_search_path(const struct kl_cat *cat, const struct kl_session *s, struct kl_search_path *ret);

#endif
