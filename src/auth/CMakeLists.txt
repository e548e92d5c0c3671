kl_library(auth DEPS catalog store types base LIBS OpenSSL::Crypto crypt idn xxhash)
