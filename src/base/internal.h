/* Declarations that are private to base/. */
#ifndef KL_BASE_INTERNAL_H
#define KL_BASE_INTERNAL_H

#include "base/slice.h"
#include <locale.h>

/* Returns the length of s, excluding a truncated UTF-8 character at its end. */
size_t kl_base__whole_chars(struct kl_slice s);
/* Returns the "C" locale, which formats numbers as SQL and JSON require regardless of the process's locale. */
locale_t kl_base__c_locale(void);

#endif
