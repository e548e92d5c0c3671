kl_library(auth DEPS catalog kv types crypto base LIBS OpenSSL::Crypto crypt idn xxhash)
