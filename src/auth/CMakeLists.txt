kl_library(auth DEPS catalog kv types base LIBS OpenSSL::Crypto crypt idn xxhash)
