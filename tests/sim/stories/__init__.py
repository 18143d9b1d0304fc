"""Stories: short scripts over replicas without I/O, and the trace that they must give.

The first line is the title, which is also the file's name with hyphens. A line that begins with `> ` is a command, and the
indented lines below it are its trace. All other lines are prose. `quietly` before a command leaves its trace out.

Nothing happens by itself: a message waits until a command delivers it, and the clock stands still until a command moves it. Writes
are done at once, unless a disk is stalled. The first node that is named always draws an election timeout of 300 ms, the next one 350 ms, and so on up to 550 ms.
After each step the invariants are checked, and over the whole story: one leader in a term, and nothing committed is lost.

NODES are names with spaces between. TERMS are the terms of a log's entries, such as `1,1,2`. DURATION is such as `50ms` or `2s`. LINK is `a->b`; either
side may be empty. KIND is a kind of message as the trace shows it, such as `append_reply`. Requests are numbered #1, #2, … as they come.

In the trace a line is the time, the node, what it took, and after the colon what it did, in order:

    vote_granted to=a                    a note, see `consensus.leader_log.notes`
    → vote(2 last 3/1) to b c            sent: asks for term 2, the last entry has index 3 and term 1
    durable term 2 vote a, cut from 3    one record. `writing` instead of `durable`: the disk is stalled
    applies 3"x"                         given to the machine
    #1 placed at 3/2, #2 may read at 3   how requests go on
    now leader in 2, serving             role and term

These are Raft's. With `protocol paxos` or `protocol zab` behind the cluster's nodes, messages and records show the names of their fields. In
Multi-Paxos ``3/2"x" at 4`` is the value of slot 3 that was proposed first at ballot 2, and again at 4.
"""
