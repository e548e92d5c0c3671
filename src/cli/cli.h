/* The kalam command-line client. It runs statements from the command line, a file, standard input or an interactive
 * prompt, and prints their results. */
#ifndef KL_CLI_H
#define KL_CLI_H

int kl_cli_main(int argc, char **argv); /* Runs the kalam program and returns its exit code. */

#endif
