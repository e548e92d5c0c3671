set(root ${CMAKE_SOURCE_DIR})
set(out ${CMAKE_CURRENT_BINARY_DIR})
set(node ${root}/build/deps/bin/node)

file(GLOB_RECURSE sdk CONFIGURE_DEPENDS ${root}/sdk/*.ts ${root}/sdk/*.tsx ${root}/sdk/*.json ${root}/sdk/*.sql
    ${root}/sdk/*.py ${root}/sdk/*.toml ${root}/sdk/*.mjs ${root}/docs/reference/sdk*.md)
list(FILTER sdk EXCLUDE REGEX "/sdk/(test|python/tests)/")
add_custom_command(OUTPUT ${out}/sdk.c
    COMMAND ${CMAKE_COMMAND} -E env PATH=${root}/build/deps/bin:/usr/bin:/bin
        ${node} --import tsx sdk/build.ts ${out}/sdk > /dev/null
    COMMAND ${node} sdk/python/wheel.mjs ${out}/sdk > /dev/null
    COMMAND cd ${out}/sdk && sh -c "\"$0\" kl_assets_sdk ../sdk.c *.tgz *.whl" ${root}/scripts/embed.sh
    DEPENDS ${sdk} ${root}/scripts/embed.sh ${root}/package-lock.json
    WORKING_DIRECTORY ${root} COMMENT "Building the SDK packages" VERBATIM)

# The filter omits the files that running a template in place creates, which can contain secrets.
file(GLOB_RECURSE templates CONFIGURE_DEPENDS RELATIVE ${root}/examples ${root}/examples/assistant-python/*)
list(FILTER templates EXCLUDE REGEX "/(\\.env$|(\\.kalam|\\.venv|__pycache__|node_modules|dist|vendor)/)")
list(TRANSFORM templates PREPEND ${root}/examples/ OUTPUT_VARIABLE template_paths)
add_custom_command(OUTPUT ${out}/templates.c
    COMMAND ${root}/scripts/embed.sh kl_assets_templates ${out}/templates.c ${templates}
    DEPENDS ${template_paths} ${root}/scripts/embed.sh
    WORKING_DIRECTORY ${root}/examples COMMENT "Embedding the templates" VERBATIM)

foreach(list sdk templates)
    add_library(kl_assets_${list} STATIC ${out}/${list}.c)
    target_link_libraries(kl_assets_${list} PUBLIC kl_base)
endforeach()
