kl_library(file DEPS store types crypto os base LIBS OpenSSL::Crypto xxhash)
