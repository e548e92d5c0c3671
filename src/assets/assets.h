/* Files that the build embeds in the programs. They are constant, so any thread may read them. */
#ifndef KL_ASSETS_H
#define KL_ASSETS_H

#include "base/slice.h"

/* An entry of a list of files. An entry whose path is NULL ends the list. */
struct kl_asset {
    const char *path;
    struct kl_slice bytes;
};

extern const struct kl_asset kl_assets_sdk[];        /* the npm archives and the Python wheel, such as client.tgz */
extern const struct kl_asset kl_assets_templates[];  /* the templates of `kalam init`, as TEMPLATE/PATH */
extern const struct kl_asset kl_assets_statements[]; /* the pages of docs/reference/sql */

#endif
