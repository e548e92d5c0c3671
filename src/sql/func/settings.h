/* Gives functions access to the settings of the caller's connection. Any thread. */
#ifndef KL_SQL_FUNC_SETTINGS_H
#define KL_SQL_FUNC_SETTINGS_H

#include "sql/expr/node.h"
#include "sql/settings/settings.h"

/* Returns the caller's settings, or NULL without a PostgreSQL protocol connection. */
static inline struct kl_settings *kl_func__settings(const struct kl_eval *ev) {
    return ev->session != NULL && ev->session->connection != NULL ? ev->session->connection->settings : NULL;
}

/* Returns the settings that the call e reads, or NULL for the defaults. A policy ignores the settings of an untrusted
 * caller, who could otherwise choose the value that it tests. */
static inline struct kl_settings *kl_func__visible_settings(const struct kl_expr *e, const struct kl_eval *ev) {
    struct kl_settings *settings = kl_func__settings(ev);
    return settings != NULL && e->in_policy && !kl_auth_trusts_settings(ev->session) ? NULL : settings;
}

#endif
