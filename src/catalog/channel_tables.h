/* The tables of Supabase's channels (admin/channel_tables.c). Any thread. */
#ifndef KL_CATALOG_CHANNEL_TABLES_H
#define KL_CATALOG_CHANNEL_TABLES_H

#include "catalog/catalog.h"

#define KL_REALTIME_NAMESPACE "realtime"

/* Returns true for the STREAM tables that carry broadcasts and presences. */
static inline bool kl_table_is_for_channels(const struct kl_table *t) {
    return kl_slice_eq_str(t->qualified, "dba.realtime_broadcasts") ||
           kl_slice_eq_str(t->qualified, "dba.realtime_presences") ||
           kl_slice_eq_str(t->qualified, "dba.realtime_private_presences");
}

/* Returns true for the table whose policies decide the access to private channels. */
static inline bool kl_table_is_channel_messages(const struct kl_table *t) {
    return t->type == KL_TABLE_SHARED && kl_slice_eq_str(t->qualified, KL_REALTIME_NAMESPACE ".messages");
}

/* Returns that table, borrowed from the snapshot, or NULL. */
static inline struct kl_table *kl_cat_channel_messages(const struct kl_cat *cat) {
    struct kl_table *t = kl_cat_table(cat, KL_S(KL_REALTIME_NAMESPACE), KL_S("messages"));
    return t != NULL && kl_table_is_channel_messages(t) ? t : NULL;
}

#endif
