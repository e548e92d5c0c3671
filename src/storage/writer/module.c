/* Looks up the record kinds of the modules. The descriptors are constant, so any thread may call these functions. */
#include "storage/writer/module.h"

bool kl__kind_next_in(const struct kl__engine_registry *registry, struct kl__kind_iter *it) {
    for (; it->module < registry->n; it->module++, it->next = 0) {
        const struct kl__module *m = registry->modules[it->module];
        if (it->next < KL_LEN(m->records) && m->records[it->next].id != 0) {
            it->kind = &m->records[it->next++];
            return true;
        }
    }
    return false;
}

bool kl__kind_next(const struct kl_engine *e, struct kl__kind_iter *it) { return kl__kind_next_in(&e->registry, it); }

struct kl__kind_iter kl__kind_find(const struct kl_engine *e, uint32_t id) {
    for (struct kl__kind_iter it = {0}; kl__kind_next(e, &it);) {
        if (it.kind->id == id) {
            return it;
        }
    }
    return (struct kl__kind_iter){0};
}

enum kl__backup_rule kl__backup_rule_of(const struct kl_engine *e, uint32_t id) {
    const struct kl__record_kind *kind = kl__is_reserved_id(id) ? kl__kind_find(e, id).kind : NULL;
    return kind != NULL ? kind->backup : KL__NOT_IN_BACKUP;
}

enum kl_rc kl__kinds_verify(const struct kl_engine *e, struct kl_err *err) {
    static const uint8_t meta_kinds[] = {
#define KL_KIND(name, ...) KL_META_##name,
#include "commit/kinds.def"
#undef KL_KIND
    };
    for (size_t i = 0; i < KL_LEN(meta_kinds); i++) {
        if (kl__kind_find(e, meta_kinds[i]).kind == NULL) {
            return kl_fail(err, KL_E_INTERNAL, "no module owns record kind %u", meta_kinds[i]);
        }
    }

    for (struct kl__kind_iter it = {0}; kl__kind_next(e, &it);) {
        const struct kl__record_kind *kind = it.kind;
        const struct kl__kind_iter first = kl__kind_find(e, kind->id);
        if (first.kind != kind) {
            return kl_fail(err, KL_E_INTERNAL, "modules %s and %s both own record kind %u",
                e->registry.modules[first.module]->name, e->registry.modules[it.module]->name, kind->id);
        }
        /* The staging area of a restore identifies a reserved id by its lowest byte. */
        if (kind->backup == KL__WITH_USERS && (kind->restore == NULL || kind->id - KL_IDEMPOTENCY_ID > UINT8_MAX)) {
            return kl_fail(err, KL_E_INTERNAL, "record kind %u is backed up but cannot be restored", kind->id);
        }
        if (kind->backup != KL__NOT_IN_BACKUP && kind->verify == NULL) {
            return kl_fail(err, KL_E_INTERNAL, "record kind %u is backed up but cannot be verified", kind->id);
        }
        if (kl__is_reserved_id(kind->id) && (kind->export_user == NULL) != kind->is_unexported) {
            return kl_fail(err, KL_E_INTERNAL, "record kind %u must set either export_user or is_unexported", kind->id);
        }
    }
    return KL_OK;
}
