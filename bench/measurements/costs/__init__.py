"""The part `costs`: processor time per operation and resident bytes per element, beside the peers.

part         the options, and the order of a run
cases        the types that describe a case and its data
commands     the cases for the commands of each data type
programs     the cases for scripts, functions and the server's own commands
scenarios    the operations that need more than requests and replies
coverage     the comparison of the cases with the server's command table
templates    requests and data sets, drawn from a seed
forms        a case's requests alone, pipelined, in MULTI or in a script
connections  the client, which sends prebuilt batches and checks the replies
deployments  the servers of one side, and their processor time
turns        the timing of one case on all sides
memory       the resident bytes per element
results      the ratios and their tables
"""
