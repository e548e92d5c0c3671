# libcurl is loaded with dlopen at first use, so that an idle server does not map it. The build needs only its header.
kl_library(fetch DEPS base LIBS ${CMAKE_DL_LIBS})
target_include_directories(kl_fetch SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
