# ICU is loaded with dlopen at first use, so that an idle server does not map it. The build needs only its headers.
kl_library(text DEPS base types LIBS stemmer utf8proc)
target_include_directories(kl_text SYSTEM PRIVATE ${KL_STOP_WORDS_DIR})
