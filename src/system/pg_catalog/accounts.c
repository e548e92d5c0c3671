/* Builds the rows of pg_roles and similar relations one account at a time, so that a LIMIT ends the scan.
 *
 * The accounts are not added to the list of objects. The scan retains only their OIDs, with which it resolves hash
 * collisions exactly as kl__pg_list_accounts does. Runs in the query pool. */
#include "system/pg_catalog/internal.h"

#include <stdio.h>
#include <stdlib.h>

struct kl__pg_accounts {
    kl__pg_role_row *put_row;
    struct kl_iter *it;            /* positioned at the next account */
    char name[KL_USER_ID_MAX + 1]; /* id of the current row's account */
    struct kl_arena arena;         /* holds `oids` */
    uint32_t *oids;                /* hash set with linear probing, in which 0 marks a free slot */
    size_t n_oids, capacity;
};

static uint32_t *find_slot(uint32_t *oids, size_t capacity, uint32_t oid) {
    size_t i = oid % capacity;
    while (oids[i] != 0 && oids[i] != oid) {
        i = (i + 1) % capacity;
    }
    return &oids[i];
}

/* Returns the first free OID for an account and marks it as used. Returns 0 if the arena is full. */
static uint32_t assign_oid(struct kl__pg_accounts *a, const struct kl__pg_catalog *c, struct kl_slice id) {
    if (a->n_oids * 4 >= a->capacity * 3) {
        size_t capacity = KL_MAX(2 * a->capacity, (size_t)256);
        uint32_t *oids = kl_arena_alloc(&a->arena, capacity * sizeof(*oids));
        if (oids == NULL) {
            return 0;
        }
        memset(oids, 0, capacity * sizeof(*oids));
        for (size_t i = 0; i < a->capacity; i++) {
            *find_slot(oids, capacity, a->oids[i]) = a->oids[i];
        }
        a->oids = oids;
        a->capacity = capacity;
    }

    for (uint32_t oid = kl__pg_account_oid(id);; oid++) {
        uint32_t *slot = find_slot(a->oids, a->capacity, oid);
        if (*slot == 0 && kl_map_get(&c->by_oid, kl_slice(&oid, sizeof(oid))) == NULL) {
            a->n_oids++;
            return *slot = oid;
        }
    }
}

/* Appends an account's row, unless kl__pg_fill_roles has already done so. */
static void put_account(struct kl__pg_rows *r, const struct kl_user *u) {
    struct kl__pg_accounts *a = r->accounts;
    const struct kl__pg_object *listed = kl__pg_by_name(r->catalog, KL__PG_ROLE, NULL, u->id);
    if (listed == NULL) {
        snprintf(a->name, sizeof(a->name), "%.*s", KL_FMT(u->id));
        const struct kl__pg_object role = {.oid = assign_oid(a, r->catalog, u->id),
            .kind = KL__PG_ROLE,
            .letter = 'a',
            .name = a->name,
            .account = {u->role, kl_user_acts_for_all(u), u->create_role, u->is_suspended}};
        r->failed |= role.oid == 0;
        a->put_row(r, &role);
    } else if (listed->letter == 'a' && !kl_slice_eq(u->id, r->catalog->session->user)) {
        a->put_row(r, listed); /* a catalog function has listed all accounts since the scan started */
    }
}

enum kl_rc kl__pg_accounts_next(struct kl__pg_rows *r, struct kl_err *err) {
    struct kl_iter *it = r->accounts->it;
    kl_arena_reset(&r->arena);
    for (r->last = NULL; r->first == NULL; kl_iter_next(it)) {
        struct kl_user u;
        if (!kl_iter_valid(it)) {
            KL_TRY(kl_iter_status(it, err));
            return KL_E_END;
        }
        KL_TRY(kl_deadline_check(r->catalog->until, err));
        KL_TRY(kl_user_decode(kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), &u, err));
        if (u.deleted_us == 0) {
            put_account(r, &u);
        }
        KL_TRY_ALLOC(!r->failed, err);
    }
    return KL_OK;
}

enum kl_rc kl__pg_fill_roles(struct kl__pg_rows *r, kl__pg_role_row *put_row) {
    KL__PG_EACH(o, r->catalog, KL__PG_ROLE) { put_row(r, o); }
    if (!r->catalog->has_accounts && kl_role_is_admin(r->catalog->session->role)) {
        struct kl__pg_accounts *a = kl_xcalloc(1, sizeof(*a));
        a->put_row = put_row;
        kl_arena_init(&a->arena, r->arena.limit);
        a->arena.charge = r->arena.charge;
        a->it = kl_record_iter(r->catalog->engine->options.store, KL_META_USER, NULL);
        kl_iter_seek_first(a->it);
        r->accounts = a;
    }
    return r->failed ? KL_E_TOO_LARGE : KL_OK;
}

void kl__pg_accounts_free(struct kl__pg_accounts *a) {
    if (a != NULL) {
        kl_iter_free(a->it);
        kl_arena_deinit(&a->arena);
        free(a);
    }
}
