/* The kinds of connectors, their options, and the encryption of secrets. Any thread.
 *
 * A secret is encrypted with a key that is derived from storage.credentials_secret or, if that is empty, from the data
 * directory's generated secret. Decryption tries both, so the setting can be introduced later. */
#include "auth/auth.h"
#include "modules/connectors/internal.h"
#include "modules/connectors/secrets.h"
#include "object_store/object_store.h"

#include <stdlib.h>

static const struct kl_connector__kind *const kinds[] = {
    &kl_connector__webhook, &kl_connector__kafka_producer, &kl_connector__kafka_consumer};
static const struct kl_connector__option_spec common_options[] = {
    {"start", KL_OPTION_PLAIN}, {"dead_letter", KL_OPTION_PLAIN}, {0}};

enum kl_rc kl_connector__find_kind(
    const struct kl_connector *c, const struct kl_connector__kind **ret, struct kl_err *err) {
    bool is_incoming = c->direction != KL_CONNECTOR_OUTGOING;
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        if (strcmp(kinds[i]->name, c->kind) == 0 && is_incoming == (kinds[i]->receive != NULL)) {
            *ret = kinds[i];
            return KL_OK;
        }
    }
    kl_fail(err, KL_E_UNSUPPORTED, "connectors %s \"%s\" are not supported", is_incoming ? "from" : "to", c->kind);
    return KL_E_UNSUPPORTED;
}

static const struct kl_connector__option_spec *find_spec(const struct kl_connector__kind *kind, const char *name) {
    const struct kl_connector__option_spec *lists[] = {common_options, kind->options};
    for (size_t i = 0; i < KL_LEN(lists); i++) {
        for (const struct kl_connector__option_spec *spec = lists[i]; spec->name != NULL; spec++) {
            if (strcmp(spec->name, name) == 0) {
                return spec;
            }
        }
    }
    return NULL;
}

void kl_connector__set(struct kl_connector *c, const char *name, const char *value) {
    size_t n = 0;
    for (size_t i = 0; i < c->n_options; i++) {
        if (strcmp(c->options[i].name, name) != 0) {
            c->options[n++] = c->options[i];
        }
    }
    if (value != NULL) {
        KL_ASSERT(n < KL_CONNECTOR_OPTIONS_MAX);
        c->options[n++] = (struct kl_connector_option){.name = name, .value = value};
    }
    c->n_options = n;
}

bool kl_connector__is_debezium(const struct kl_connector *c) {
    return strcmp(kl_connector_option(c, "format", ""), "debezium") == 0;
}

/* ---- secrets ---- */

/* Decrypts the option if it is sealed, and otherwise encrypts it. The ciphertext is valid only for this option. */
static enum kl_rc toggle_seal(const struct kl_connector_host *host, const struct kl_connector *c,
    struct kl_connector_option *option, struct kl_arena *arena, struct kl_err *err) {
    kl_autofree char *id = kl_xprintf("connector %s %s", c->name, option->name);
    struct kl_buf generated = {0};
    KL_TRY(kl_auth_secret_load(host->store, &generated, err));
    struct kl_slice secret = kl_slice_str(host->credentials_secret);
    if (secret.len == 0) {
        secret = kl_buf_view(&generated);
    }

    enum kl_rc rc = KL_OK;
    if (!option->sealed) {
        rc = kl_object_store_seal(secret, id, option->value, arena, &option->value, err);
    } else if (kl_object_store_unseal(secret, id, option->value, arena, &option->value, NULL) != KL_OK) {
        rc = kl_object_store_unseal(kl_buf_view(&generated), id, option->value, arena, &option->value, err);
    }
    if (rc == KL_OK) {
        option->sealed = !option->sealed;
    }
    explicit_bzero(generated.data, generated.len);
    kl_buf_deinit(&generated);
    return rc;
}

enum kl_rc kl_connector__unseal(
    const struct kl_connector_host *host, struct kl_connector *c, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_connector__kind *kind;
    enum kl_rc rc = KL_OK;
    KL_TRY(kl_connector__find_kind(c, &kind, err));
    for (size_t i = c->n_options; i-- > 0;) {
        struct kl_connector_option *option = &c->options[i];
        if (!option->sealed || toggle_seal(host, c, option, arena, NULL) == KL_OK) {
            continue;
        }
        if (find_spec(kind, option->name) != NULL) {
            rc = kl_fail(err, KL_E_EXEC,
                "cannot decrypt option %s, because storage.credentials_secret or the data directory has changed; "
                "set all secrets again in one ALTER CONNECTOR %s SET (...)",
                option->name, c->name);
        }
        kl_connector__set(c, option->name, NULL);
    }
    return rc;
}

enum kl_rc kl_connector_check_secrets(struct kl_connectors *all, const struct kl_connector *c, struct kl_err *err) {
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    struct kl_connector copy = *c;
    kl_arena_init(&arena, 0);
    return kl_connector__unseal(&all->host, &copy, &arena, err);
}

/* ---- CREATE and ALTER ---- */

/* Applies the option `paused`, which is stored as the connector's state. */
static enum kl_rc apply_paused(struct kl_connector_change *change, const char *value, struct kl_err *err) {
    if (!change->is_new) {
        kl_fail(err, KL_E_INVALID_SQL, "option paused cannot be changed");
        kl_err_hint(err, "Use ALTER CONNECTOR ... PAUSE or RESUME.");
        return KL_E_INVALID_SQL;
    }
    bool is_paused = strcasecmp(value, "true") == 0;
    if (!is_paused && strcasecmp(value, "false") != 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "paused must be true or false");
    }
    change->connector.state = is_paused ? KL_CONNECTOR_PAUSED : KL_CONNECTOR_RUNNING;
    return KL_OK;
}

/* Applies one option of the statement to the definition. */
static enum kl_rc apply_option(const struct kl_connector__kind *kind, struct kl_connector_change *change,
    const struct kl_connector_option *option, struct kl_err *err) {
    if (strcmp(option->name, "paused") == 0) {
        return apply_paused(change, option->value, err);
    }

    const struct kl_connector__option_spec *spec = find_spec(kind, option->name);
    if (spec == NULL || (spec->use == KL_OPTION_ADDRESS && change->is_new)) {
        return kl_fail(err, KL_E_INVALID_SQL, "unknown %s option \"%s\"", kind->name, option->name);
    }
    if (strlen(option->value) > KL_CONNECTOR_TEXT_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "option %s exceeds the limit of %d bytes", spec->name, KL_CONNECTOR_TEXT_MAX);
    }
    if (strcmp(spec->name, "start") == 0) {
        if (!change->is_new) {
            kl_fail(err, KL_E_INVALID_SQL, "option start cannot be changed");
            kl_err_hint(err, "Move an outgoing connector's consumer group with ALTER TOPIC ... SET GROUP.");
            return KL_E_INVALID_SQL;
        }
        if (strcmp(option->value, "latest") != 0 && strcmp(option->value, "earliest") != 0) {
            return kl_fail(err, KL_E_INVALID_SQL, "start must be 'latest' or 'earliest'");
        }
    }
    if (spec->use == KL_OPTION_ADDRESS) {
        change->connector.address = option->value;
    } else {
        kl_connector__set(&change->connector, spec->name, option->value);
    }
    return KL_OK;
}

enum kl_rc kl_connector_configure(struct kl_connectors *all, struct kl_connector_change *change, struct kl_err *err) {
    struct kl_connector *c = &change->connector, old = *c;
    const struct kl_connector__kind *kind;
    KL_TRY(kl_connector__find_kind(c, &kind, err));
    for (size_t i = 0; i < change->n_options; i++) {
        KL_TRY(apply_option(kind, change, &change->options[i], err));
    }
    if (strlen(c->address) > KL_CONNECTOR_TEXT_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the address exceeds the limit of %d bytes", KL_CONNECTOR_TEXT_MAX);
    }

    (void)kl_connector__unseal(
        &all->host, &old, change->arena, NULL); /* the statement may replace unreadable secrets */
    KL_TRY(kl_connector__unseal(&all->host, c, change->arena, err));
    KL_TRY(kind->configure(&all->host, change, change->is_new ? NULL : &old, err));

    for (size_t i = 0; i < c->n_options; i++) {
        const struct kl_connector__option_spec *spec = find_spec(kind, c->options[i].name);
        if (spec == NULL || spec->use == KL_OPTION_SECRET) {
            KL_TRY(toggle_seal(&all->host, c, &c->options[i], change->arena, err));
        }
    }
    return KL_OK;
}
