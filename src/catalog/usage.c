/* Changes and prints the USAGE privilege on a namespace. See privilege.h. */
#include "catalog/internal.h"
#include "catalog/privilege.h"
#include "catalog/sequence.h"

bool kl_cat_usage_differs(const struct kl_cat *a, const struct kl_cat *b) {
    for (size_t i = 0; i < kl_cat_n_namespaces(a); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(a, i), *peer = kl_cat_namespace(b, kl_slice_str(ns->name));
        if (peer != NULL && peer->usage != ns->usage) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_cat_set_usage(
    struct kl_catalog *c, struct kl_slice ns, unsigned grantees, int64_t now_us, struct kl_err *err) {
    const struct kl_namespace *old;
    KL_ASSERT(grantees <= KL_GRANTEE_BITS);
    KL_TRY(kl_catalog__find_namespace(c, ns, &old, err));
    if (old->usage == grantees) {
        return KL_OK;
    }
    bool removes_role = kl_usage_roles(old->usage) & ~kl_usage_roles(grantees);
    struct kl_catalog__ns *next =
        kl_catalog__ns_new(kl_slice_str(old->name), kl_slice_str(old->options_json), old->created_us, old->n_tables);
    kl_catalog__ns_with_objects(next, old)->pub.usage = (uint8_t)grantees;
    kl_catalog__store_namespace(c, next);

    /* Live queries check their privileges again only if a table has a new version. */
    uint8_t on_columns[KL_ROW_MAX_COLS] = {0};
    const struct kl_privilege_change nothing = {.renews = true, .on_columns = on_columns};
    const struct kl_alter renew = {.op = KL_ALTER_PRIVILEGES, .privileges = &nothing};
    for (size_t i = 0; removes_role && i < kl_catalog__base(c)->n_tables; i++) {
        kl_auto_table *t = kl_catalog__base(c)->tables[i];
        kl_table_ref(t); /* altering the table releases the snapshot's reference */
        if (kl_slice_ieq_str(ns, t->ns) && t->type != KL_TABLE_VIEW && !kl_table_is_sequence(t)) {
            uint32_t version;
            KL_TRY(kl_cat_alter_table(c, ns, kl_slice_str(t->name), &renew, now_us, &version, err));
        }
    }
    return KL_OK;
}

void kl_usage_text(const struct kl_cat *cat, const struct kl_namespace *ns, struct kl_buf *out) {
    const char *schema = kl_cat_schema_name(cat, ns->name);
    if (!(ns->usage & KL_GRANTED_TO_PUBLIC)) {
        kl_buf_printf(out, "%sREVOKE USAGE ON SCHEMA \"%s\" FROM PUBLIC", out->len > 0 ? ";\n" : "", schema);
    }
    if (ns->usage & KL_POLICY_TO_PUBLIC) {
        kl_buf_printf(out, "%sGRANT USAGE ON SCHEMA \"%s\" TO ", out->len > 0 ? ";\n" : "", schema);
        kl_grantees_text(ns->usage & KL_POLICY_TO_PUBLIC, out);
    }
    if (ns->usage > KL_ALL_GRANTEES) {
        kl_buf_printf(out, "%sREVOKE USAGE ON SCHEMA \"%s\" FROM ", out->len > 0 ? ";\n" : "", schema);
        kl_grantees_text(ns->usage >> KL_GRANTEES, out);
    }
}
