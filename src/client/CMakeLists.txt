kl_library(client DEPS http messages types base LIBS PkgConfig::JANSSON OpenSSL::SSL OpenSSL::Crypto ZLIB::ZLIB)
