kl_library(crypto DEPS os base LIBS OpenSSL::Crypto xxhash)
