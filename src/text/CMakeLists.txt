kl_library(text DEPS base types LIBS stemmer utf8proc)
target_include_directories(kl_text SYSTEM PRIVATE ${KL_STOP_WORDS_DIR})
