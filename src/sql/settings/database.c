/* The names do not change while statements run, so they need no lock. */
#include "sql/settings/database.h"

#include <fnmatch.h>

static const char *const *database_names;
static size_t n_database_names;
static const char *const *test_patterns;
static size_t n_test_patterns;

void kl_database_set_names(const char *const *names, size_t n) {
    database_names = names;
    n_database_names = n;
}

bool kl_database_has_name(struct kl_slice name) {
    for (size_t i = 0; i < n_database_names; i++) {
        if (kl_slice_eq_str(name, database_names[i])) {
            return true;
        }
    }
    return false;
}

void kl_database_set_test_patterns(const char *const *patterns, size_t n) {
    test_patterns = patterns;
    n_test_patterns = n;
}

bool kl_database_is_test_name(struct kl_slice name) {
    kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(name));
    for (size_t i = 0; i < n_test_patterns; i++) {
        if (fnmatch(test_patterns[i], text, 0) == 0) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_database_check_qualifier(const struct kl_session *s, struct kl_slice name, struct kl_err *err) {
    struct kl_slice current = s->connection != NULL ? s->connection->database : KL_S(KL_DEFAULT_DATABASE);
    if (kl_slice_ieq(name, current) || kl_database_has_name(name)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "cross-database references are not implemented: \"%.*s\" is not this database",
        KL_FMT(name));
    kl_err_hint(err, "Omit the database, or add its name to postgres.database_names.");
    return KL_E_UNSUPPORTED;
}
