kl_library(blob DEPS web os base LIBS OpenSSL::Crypto)
