kl_library(blob DEPS fetch os base LIBS OpenSSL::Crypto)
