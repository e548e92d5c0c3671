kl_library(text DEPS base types LIBS stemmer)
