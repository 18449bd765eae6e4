/* The agreement on epochs: the voters of epoch e decide epoch e+1 by Paxos, so the voters change as the ring does.
   From peer/replication/agreement/{epochs,proposals}.py, peer/replication/replica.py and ring/{epoch,changes}.py.

   Promises:
     one_ring_for_each_number  No two rings are chosen for one epoch number.
     no_row_is_stranded        If a change of owners in one step, without a joint epoch, is chosen, no member holds a
                               row of the epoch before, and none takes one later.
   Faults: requests are lost, late or repeated; replies are lost; a proposer stops at any point; members restart, lag
   behind and skip epochs; epochs arrive out of order.
   Constants:
     EPOCHS    how many epochs, up to 3, may follow epoch 0, whose members are A, B and C
     ATTEMPTS  how many attempts are made in all, each with its own ballot
     AT_ONCE   how many attempts may have messages under way at the same time
     VOTERS    only the first VOTERS of A, B, C and D can vote; it stands for MAX_VOTERS
     EMPTY     the ring starts without rows, so that owners may change in one step

   Simplifications:
   - A ring is its members and its previous members. Every member is an owner. D joins, leaves, or swaps with A.
   - An attempt belongs to no peer. It starts from any chosen epoch, with any plan, and ignores refusals. All attempts
     share one entry of `plan.dead`. A final epoch does not wait for merges (JOINT-2). `lift_fence` is not told from
     another change that needs no fence.
   - Only a change in one step asks for fences. Two different ones never compete, and no epoch follows one.
   - Ballots rise in the order in which attempts start. A prepare is not handled after its round has ended, and its
     reply is lost only if it asks for a fence.
   - A member may learn any chosen epoch but the last, at any time: by `_announce`, `catch_up` or `hand_on`.
   - A vote is changed and stored in one step. So is an epoch, except on C, whose pending commits end together.
   - Left out: rows left over from earlier epochs, EPOCH-3, tables and format levels (EPOCH-4 to EPOCH-7), zones
     (VOTE-2), founding, overrides, and disks that are old copies (MSG-2). */

#include "rules.h"

mtype:rule = {
    PROMISE,         /* on_prepare: promise only a higher ballot, or an earlier promise would be taken back */
    KEEP_PROMISE,    /* on_accept: refuse a ballot below the promise, whose proposer has not seen this vote */
    ADOPT,           /* _try: propose the accepted ring of the highest ballot, because it may be chosen */
    BASE_VOTERS,     /* _try: count the voters of the present epoch; majorities of two proposed rings need not overlap */
    DURABLE_VOTE,    /* _persist: promise, vote and fence survive a restart */
    NEWEST_LAST,     /* begin_install: store no epoch over a newer one, or a restart would go back and lose the vote */
    MSG_1,           /* answer only under the sender's epoch, because a member keeps its vote for one epoch only */
    EPOCH_1,         /* a fenced member takes no row, because a change in one step copies none */
    EPOCH_1_ALL,     /* all members are fenced, not just the voters, because the others own rows, too */
    EPOCH_1_HOLDS,   /* a member that holds rows says so, and the proposer gives up the change in one step */
    EPOCH_2,         /* release fences only if no lower ballot was chosen or can still be */
    EPOCH_2_BALLOT,  /* on_release: only for the ballot promised last, because a higher one may rely on the fence */
    FENCE_FIRST,     /* _try: complete another's change in one step only with fences, as they may have been released */
    DROP_ONLY_DEAD,  /* _try: drop such a change only if rows show that its fences were released */
    ROW_5            /* a reported row stays, as `plan.dead` assumes: if its commit fails, so does that of the promise */
};
mtype:goal = {
    ABORT_BEATS_FINAL,  /* an abort is chosen, although a voter has accepted the final epoch */
    NEW_VOTER_DECIDES,  /* D has joined, and belongs to the majority that chooses a later epoch */
    ONE_STEP_ADOPTED,   /* a proposer takes over another's change in one step */
    ONE_STEP_DROPPED    /* a proposer drops such a change, because a row was written after a release */
};

#ifndef EPOCHS
#define EPOCHS 1
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 2
#endif
#ifndef AT_ONCE
#define AT_ONCE 2
#endif
#ifndef VOTERS
#define VOTERS 4
#endif
#ifndef EMPTY
#define EMPTY false
#endif

#define A 0
#define B 1
#define C 2
#define D 3
#define NONE 0

/* A ring is one byte: the set of its members and, if it is joint, the set of its previous members. */
#define MEMBERS(ring)          ((ring) & 15)
#define PREVIOUS(ring)         ((ring) >> 4)
#define IS_JOINT(ring)         (PREVIOUS(ring) != NONE)
#define JOINT_OF(base, wanted) ((base) << 4 | (wanted))
#define STAYING(ring)          (IS_JOINT(ring) -> MEMBERS(ring) & PREVIOUS(ring) : (ring))
#define VOTERS_OF(ring)        (STAYING(ring) & (SET(VOTERS) - 1))  /* members that are joining do not vote (VOTE-1) */
#define ONE_STEP(base, ring)   ((ring) != NONE && !IS_JOINT(base) && !IS_JOINT(ring) && (ring) != (base))  /* JOINT-3 */

typedef Member {
    byte tag, stored;         /* the numbers of the epoch in force, and of the one on the disk */
    byte installing, queued;  /* of the epochs whose commits are pending: the newest, and the last in the queue */
    byte promised, accepted;  /* the ballots of its vote on epoch tag + 1 */
    byte value;               /* the ring that it has accepted */
    bool fenced
};

Member peer[4];
byte holders;  /* the members that hold rows */
byte ballots;  /* the last ballot issued (BALLOT-1) */
byte dead;     /* `plan.dead`: an accepted ring that can no longer be chosen */
byte newest;   /* ghost: chosen[0] to chosen[newest] are the rings that a majority has accepted */
byte chosen[EPOCHS + 1] = SET(A) | SET(B) | SET(C);
bool one_ring_for_each_number = true, no_row_is_stranded = true;

/* --- what a member does between the messages of proposers: epochs.py --- */

/* Put an epoch in force, with nothing pending. A vote under another epoch does not count (`_load_paxos`). */
inline use(number, keeps_vote) {
    if
    :: number != peer[me].tag || !keeps_vote ->
        peer[me].promised = NONE;
        peer[me].accepted = NONE;
        peer[me].value = NONE;
        peer[me].fenced = false
    :: else
    fi;
    peer[me].tag = number;
    peer[me].queued = NONE;
    peer[me].installing = NONE
}

inline finish_install() {
    peer[me].stored = peer[me].queued;
    use(peer[me].installing, true)
}

inline begin_install(number) {
    number <= newest && number < EPOCHS && number > peer[me].tag;
    peer[me].installing = MAX(peer[me].installing, number);
    peer[me].queued = (ON(NEWEST_LAST) -> peer[me].installing : number);
    if
    :: me != C -> finish_install()
    :: else
    fi
}

active [4] proctype member() {
    byte me = _pid;
    do
    :: d_step { begin_install(1) }
    :: d_step { begin_install(2) }
    :: d_step { peer[me].installing != NONE -> finish_install() }
    :: d_step { use(peer[me].stored, ON(DURABLE_VOTE)) }  /* a restart */
    :: d_step { !ON(ROW_5) -> holders = holders & ~SET(me) }
    :: d_step {  /* it takes a row */
           EMPTY && HAS(MEMBERS(chosen[peer[me].tag]), me) && REQUIRE(EPOCH_1, !peer[me].fenced);
           ADD(holders, me);
           no_row_is_stranded = peer[me].tag == newest || !ONE_STEP(chosen[peer[me].tag], chosen[peer[me].tag + 1]);
           assert(no_row_is_stranded)
       }
    od
}

/* --- the handlers of member m, and what the proposer notes of their replies --- */

#define BASE               chosen[tag]
#define ELECTORS           VOTERS_OF((ON(BASE_VOTERS) -> BASE : wanted))
#define ASKED              (fence && ON(EPOCH_1_ALL) -> MEMBERS(BASE) : ELECTORS)
#define ANSWERS(m)         REQUIRE(MSG_1, peer[m].tag == tag)
#define HOLDS_ROWS(m)      (HAS(holders, m) && ON(EPOCH_1_HOLDS))
#define ANY_MEMBER(handle) if :: atomic { handle(A) } :: atomic { handle(B) } \
                              :: atomic { handle(C) } :: atomic { handle(D) } fi

inline on_prepare(m) {
    HAS(ASKED, m) && !HAS(oks, m) && ANSWERS(m) && REQUIRE(PROMISE, ballot > peer[m].promised);
    peer[m].promised = ballot;
    peer[m].fenced = peer[m].fenced || (fence && !HOLDS_ROWS(m));
    if
    :: fence  /* the reply is lost */
    :: ADD(oks, m);
       holds = holds || HOLDS_ROWS(m);
       voted = voted + (peer[m].accepted != NONE);
       value = (peer[m].accepted > highest -> peer[m].value : value);
       highest = MAX(highest, peer[m].accepted)
    fi
}

/* A ring is chosen once a majority has accepted it, whether or not its proposer learns that. */
inline on_accept(m) {
    HAS(ELECTORS, m) && ANSWERS(m) && REQUIRE(KEEP_PROMISE, ballot >= peer[m].promised);
    peer[m].promised = ballot;
    peer[m].accepted = ballot;
    peer[m].value = wanted;
    ADD(oks, m);
    if
    :: MAJORITY(oks, ELECTORS) && tag == newest ->
        newest++;
        chosen[newest] = wanted;
        no_row_is_stranded = !ONE_STEP(BASE, wanted) || (holders & MEMBERS(BASE)) == NONE;
        assert(no_row_is_stranded);
        REACHED(ABORT_BEATS_FINAL, wanted == PREVIOUS(BASE) && peer[A].value == MEMBERS(BASE) && peer[A].tag == tag);
        REACHED(NEW_VOTER_DECIDES, HAS(oks, D))
    :: MAJORITY(oks, ELECTORS) && tag < newest ->
        one_ring_for_each_number = chosen[tag + 1] == wanted;
        assert(one_ring_for_each_number)
    :: else
    fi
}

inline on_release(m) {
    HAS(ASKED, m) && ANSWERS(m) && REQUIRE(EPOCH_2_BALLOT, ballot == peer[m].promised);
    peer[m].fenced = false
}

/* --- a proposer: proposals.py --- */

inline end_round() {
    oks = NONE;
    holds = false;
    voted = 0;
    highest = NONE;
    value = NONE
}

inline end_attempt() {
    end_round();
    tag = 0;
    ballot = NONE;
    wanted = NONE;
    fence = false;
    goto next_attempt
}

#define ENOUGH          (fence -> oks == ASKED : MAJORITY(oks, ELECTORS))
#define NOTHING_DECIDED (2 * (voted + SIZE(ELECTORS & ~oks)) <= SIZE(ELECTORS))
#define LACKS_FENCE     (!fence && ONE_STEP(BASE, value))

/* Each attempt is one call of `_try`: a round of prepares, then one of accepts or of releases. */
active [AT_ONCE] proctype proposer() {
    byte tag, ballot, wanted;
    bool fence, holds;    /* whether it asks for fences, and whether a member has said that it holds rows */
    byte oks, voted;      /* the members that said OK in this round, and how many of them have accepted a ring */
    byte highest, value;  /* the highest ballot that they have accepted, and its ring */
next_attempt:
    atomic {
        ballots < ATTEMPTS;
        ballots++;
        ballot = ballots;
        select(tag : 0 .. (newest < EPOCHS -> newest : EPOCHS - 1));
        if
        :: IS_JOINT(BASE) -> wanted = MEMBERS(BASE)   /* `completed` */
        :: IS_JOINT(BASE) -> wanted = PREVIOUS(BASE)  /* `aborted` */
        :: !IS_JOINT(BASE) -> wanted = JOINT_OF(BASE, BASE ^ SET(D))
        :: !IS_JOINT(BASE) && !EMPTY -> wanted = JOINT_OF(BASE, BASE ^ SET(D) ^ SET(A))
        :: !IS_JOINT(BASE) && EMPTY -> wanted = BASE ^ SET(D) ^ SET(A)
        fi;
        fence = ONE_STEP(BASE, wanted)
    }
    do
    :: ANY_MEMBER(on_prepare)
    :: atomic { end_attempt() }
    :: atomic {
           fence && (holds || !ENOUGH);  /* _NoFence */
           dead = (holds && value != NONE -> value : dead);
           if
           :: REQUIRE(EPOCH_2, NOTHING_DECIDED) -> end_round(); goto send_releases
           :: else -> end_attempt()
           fi
       }
    :: atomic {
           ENOUGH && !(fence && holds);
           if
           :: LACKS_FENCE && REQUIRE(DROP_ONLY_DEAD, holds || value == dead) -> REACHED(ONE_STEP_DROPPED, true)
           :: LACKS_FENCE && !holds && ON(FENCE_FIRST) -> end_attempt()  /* _FenceFirst */
           :: else ->
               REACHED(ONE_STEP_ADOPTED, ONE_STEP(BASE, value));
               wanted = (value != NONE && ON(ADOPT) -> value : wanted)
           fi;
           end_round();
           goto send_accepts
       }
    od;
send_accepts:
    do
    :: ANY_MEMBER(on_accept)
    :: atomic { end_attempt() }
    od;
send_releases:
    do
    :: ANY_MEMBER(on_release)
    :: atomic { end_attempt() }
    od
}
