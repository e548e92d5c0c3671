/* Rejects data in an unsupported format. This file is separate from format.c, because tests/servers/next_format.c can
 * replace kl_format_newest only for callers in other files. Any thread. */
#include "base/format.h"

unsigned kl_format_previous(void) { return kl_format_newest() - 1; }

bool kl_format_is_outdated(void) { return kl_format() < kl_format_previous(); }

enum kl_rc kl_format_check_peer(unsigned node, unsigned newest, struct kl_err *err) {
    if (newest < kl_format()) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "the cluster uses format %u, but node %u supports formats only up to %u: install a newer "
            "version of KalamDB on that node",
            kl_format(), node, newest);
    }
    if (kl_format_is_outdated() && newest < kl_format_newest()) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "a cluster of format %u cannot be upgraded one server at a time, and node %u runs an older version: "
            "stop all servers, and start them with the new version",
            kl_format(), node);
    }
    return KL_OK;
}

enum kl_rc kl_format_check(unsigned format, const char *subject, struct kl_err *err) {
    if (format < KL_FORMAT_BASELINE) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s has format %u, but the oldest format that this server supports is %u",
            subject, format, KL_FORMAT_BASELINE);
        kl_err_hint(err, "Run kalam dump with the version that wrote the data, and load the dump into a new database.");
        return KL_E_UNSUPPORTED;
    }
    if (format > kl_format_newest()) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s has format %u, but the newest format that this server supports is %u",
            subject, format, kl_format_newest());
        kl_err_hint(err, "Install a newer version of KalamDB.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

enum kl_rc kl_format_require(unsigned format, const char *feature, struct kl_err *err) {
    if (kl_format() >= format) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "%s needs CLUSTER UPGRADE, because the cluster still uses format %u instead of %u",
        feature, kl_format(), format);
    kl_err_hint(err, "Restart every node with the new version, and then run CLUSTER UPGRADE, which ends downgrades.");
    return KL_E_UNSUPPORTED;
}
