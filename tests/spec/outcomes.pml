/* The outcome of a write: what a coordinator may answer, and how often the operation takes effect.
   From peer/replication/registers/{coordinator,acceptor,floors,judges}.py, peer/replication/value.py and
   peer/objects/commit.py.

   A client sends one operation to a coordinator, and perhaps repeats it through a second one. Others write the same key.
   The promises hold for every value that a majority can show, at the time of the answer and ever after:
   - "Done" is true. So is an answer that means "nothing changed": no accept of that request is ever chosen.
   - A coordinator that retries does not apply the operation twice.
   - Nor does a second coordinator, while the history has the id. With `follows` and `began`, which the completion of
     a multipart upload gives, it never does.
   - A value that `agreed_by_most` returns without a repair is the newest chosen one (REG-5).

   Faults: messages are lost, late or repeated; coordinators stop at any point; owners lack room.
   Constants: BALLOTS, the attempts of all writers together, up to 5; REQUESTS, 1 or 2; KEPT ids, 2 or 3 (16 in the
   code); FULL disks and the PURGE, each on or off.

   Simplifications:
   - Attempts run one at a time, in the order of their ballots. Each owner acts in that order (ACC-1), so any run can be
     sorted into it: a late accept is one that is stored and not answered. So an owner's promise needs no variable, and
     a prepare without a majority is no step. register.pml covers the promises themselves.
   - One key has three fixed owners. There are no copies between them, no damaged rows, no tickets, and no `settle`.
   - The judge decides at random. That covers Keep, which takes the path of a refusal, and a gate with newer settings.
   - A read sees all owners at one instant. A refusal that a restart could undo (not `for_good`) counts as silence.
   - Of `bases`, only the first and the last are kept. The purge takes a tombstone that all owners hold as its floor.
   - Other writers do not retry. They may repeat any operation of the first history once it is dropped.
   - `follows` is always a whole history. uploads.pml has the cancelling and reopening of an upload.
   - Digests never collide. Below format level 16 there are none: see the controls of REG_3_DIGEST and REG_4_DIGEST. */

#include "rules.h"

#ifndef BALLOTS
#define BALLOTS 4
#endif
#ifndef REQUESTS
#define REQUESTS 1
#endif
#ifndef KEPT
#define KEPT 2
#endif
#ifndef FULL
#define FULL 0
#endif
#ifndef PURGE
#define PURGE 0
#endif

mtype:rule = {
    REG_2,           /* An answer rests on a chosen value; if necessary, an identity change comes first. */
    REG_3_GIVE_UP,   /* With an accept in doubt, a failure is UnknownOutcome (_handle_failure). */
    REG_3_OWN_ID,    /* A retry looks for its own id, because its accept may have been chosen (_includes_change). */
    REG_3_HISTORY,   /* A full history may have dropped the id, so its absence proves nothing (names_operation)... */
    REG_3_DIGEST,    /* ...unless it overlaps the base. Ids may be repeats, so digests must agree (reaches_back_to). */
    REG_3_SUPERSEDE, /* A minority may hold the accept until a higher ballot is chosen (_attempt, _look_for_outcome). */
    REG_3_FULL,      /* Full disks may prevent that. Then the answer is neither Full nor a refusal (_decide). */
    REG_3_SHUT_OUT,  /* Only a refusal by every owner ends the doubt, since one copy can still be chosen (shut_out). */
    REG_4,           /* A coordinator that finds the id of a repeated operation changes nothing. */
    REG_4_IN_DOUBT,  /* It also looks while in doubt: a retry may meet an older accept of the other coordinator. */
    REG_4_FOLLOWS,   /* If a full history lacks the id and does not end with `follows`, the answer is Forgotten. */
    REG_4_DIGEST,    /* Here, too, equal ids prove nothing without the digest (names_operation). */
    COMPLETE_4,      /* The answer is also Forgotten once the purge floor has reached `began` (Commit._judge). */
    REG_5,           /* A value that a majority has accepted is the newest only while a majority has no higher ballot. */
    ACC_5,           /* An owner without room promises above the ballot, so that it refuses a repeated message, too. */
    FLOOR_4          /* The purge drops the history, so an accept at or below the floor has an unknown outcome. */
};
mtype:goal = { DONE_BY_RETRY, REFUSED_AFTER_DOUBT, TWICE_WITHOUT_FOLLOWS };

#define WHEN(condition, action) if :: condition -> action :: else fi
#define EITHER(one, other)      if :: one :: other fi
#define NONE                    0

/* A history is a number with one hexadecimal digit for each id. The last digit is the newest. The digits before the
   last KEPT stand for the digest: they can be compared, but not searched. */
#define OP_ID   15   /* the client's operation */
#define BEGAN   2    /* the first ballot above `began` */
#define FOLLOWS (3 * 256 + 2 * 16 + 1)  /* the history at the start */
#define ID(ids, i)       ((ids >> (4 * (i))) & 15)
#define NAMES(id)        (ID(best.ids, 0) == id || ID(best.ids, 1) == id || KEPT > 2 && ID(best.ids, 2) == id)
#define HISTORY_IS_FULL  (ID(best.ids, KEPT - 1) != 0)
#define PAIR_AT(ids, i, digest) ((ids >> (4 * (i))) & (ON(digest) -> -1 : 255))
#define ENDS_WITHIN(full, other, digest) (ID(full, KEPT - 1) != 0 && \
    (PAIR_AT(full, KEPT - 2, digest) == PAIR_AT(other, 0, digest) || \
     PAIR_AT(full, KEPT - 2, digest) == PAIR_AT(other, KEPT - 2, digest)))
#define REACHES_BACK_TO(base) (ENDS_WITHIN(best.ids, base, REG_3_DIGEST) || ENDS_WITHIN(base, best.ids, REG_3_DIGEST))
#define ENDS_WITH_FOLLOWS     ENDS_WITHIN(best.ids, FOLLOWS, REG_4_DIGEST)

typedef Row {
    byte ballot;
    int ids;
    bool tombstone;
    byte made_by    /* ghost: the requests whose change went into this value, however long ago */
};
Row rows[3], blank;
byte replaced[3], floors[3];  /* by owner: the ballot that its last accept replaced, and its purge floor */
byte agreed_floor, last_ballot = 1, next_id = 4;
bool has_follows;
byte newest_chosen = 1, said_unchanged, said_done;  /* ghosts: a ballot, and the requests that gave these answers */

/* The running attempt. `best` is the row that it found, and then the row that it proposes. */
Row best;
int base;  /* the history that it found */
bool chosen;
byte floor, took, i;

#define MOST(test, b)     (test(0, b) + test(1, b) + test(2, b) >= 2)
#define NOT_ABOVE(o, b)   (rows[o].ballot <= b)
#define ACCEPTED(o, b)    (rows[o].ballot == b || replaced[o] == b)
#define AGREED_BY_MOST(b) (b != NONE && MOST(ACCEPTED, b) && REQUIRE(REG_5, MOST(NOT_ABOVE, b)))
#define SAME_ROWS         (rows[0].ballot == rows[1].ballot && rows[1].ballot == rows[2].ballot)
#define CAN_BE_FOUND(row) MOST(NOT_ABOVE, row.ballot)  /* it has the highest ballot of some majority */

inline copy(to, from) {
    to.ballot = from.ballot; to.ids = from.ids; to.tombstone = from.tombstone; to.made_by = from.made_by
}

/* Ends each step, and clears the variables of the attempt. */
inline check_promises() {
    skip;  /* Spin allows no jump into a d_step. */
    d_step {
        for (i : 0 .. 2) {
            assert(!CAN_BE_FOUND(rows[i]) || (rows[i].made_by & said_unchanged) == 0);
            assert(!CAN_BE_FOUND(rows[i]) || !said_done || rows[i].made_by != 0);
            assert(!AGREED_BY_MOST(rows[i].ballot) || rows[i].ballot == newest_chosen)
        }
        copy(best, blank);
        chosen = false; base = 0; floor = 0; took = 0; i = 0
    }
}

/* A prepare or a read: two owners answer, and the owner `i` is silent. */
#define ONE   ((i + 1) % 3)
#define OTHER ((i + 2) % 3)
inline ask_majority() {
    select (i : 0 .. 2);
    chosen = rows[ONE].ballot == rows[OTHER].ballot;
    floor = MAX(floors[ONE], floors[OTHER]);
    i = (rows[ONE].ballot > rows[OTHER].ballot -> ONE : OTHER);
    copy(best, rows[i])
}

inline wrap(id) {
    best.ids = 16 * best.ids + id;
    WHEN(PURGE, EITHER(best.tombstone = true, best.tombstone = false))
}

/* Sends `best` to all owners. Sets `chosen` if a majority says OK in time. */
inline accept() {
    best.ballot = last_ballot;
    chosen = false;
    for (i : 0 .. 2) {
        if
        :: d_step { replaced[i] = (FULL -> rows[i].ballot : NONE); copy(rows[i], best); took++ }
        :: skip  /* a lost message, a higher promise, or no room */
        fi
    }
    WHEN(took >= 2, newest_chosen = last_ballot; EITHER(chosen = true, skip))
}

/* _identity: tries to set `chosen`. */
inline identity() {
    WHEN(!ON(REG_2), chosen = true);
    WHEN(FULL && best.ballot == newest_chosen, EITHER(chosen = true, skip));  /* no room, but AGREED_BY_MOST holds */
    WHEN(!chosen, accept())
}

/* _includes_change gives True (IS_APPLIED), None (TOO_SHORT) or False. */
#define IS_APPLIED (ON(REG_3_OWN_ID) && best.ballot >= in_doubt && NAMES(OP_ID))
#define TOO_SHORT  (ON(REG_3_HISTORY) && best.ballot >= in_doubt && !NAMES(OP_ID) && HISTORY_IS_FULL && \
                    !(REACHES_BACK_TO(first_base) && REACHES_BACK_TO(last_base)))
#define LOOKS_FOR_REPEAT (REQUESTS > 1 && (ON(REG_4_IN_DOUBT) || in_doubt == NONE))
#define IS_FORGOTTEN     (LOOKS_FOR_REPEAT && ON(REG_4_FOLLOWS) && has_follows && HISTORY_IS_FULL && !ENDS_WITH_FOLLOWS)
/* Enough owners may have answered "no room". Without ACC-5 they could still have stored a repetition of the message. */
#define MAY_BE_SHUT_OUT  (FULL && (ON(ACC_5) -> 3 - took : 3) >= (ON(REG_3_SHUT_OUT) -> 3 : 2))
#define FORGET_BASES     last_sent = NONE; first_base = 0; last_base = 0

#define A_RETRY_COUNTS_ONCE  (!HAS(best.made_by, me))
#define A_REPEAT_COUNTS_ONCE (best.made_by == 0 || !NAMES(OP_ID) && !has_follows)

/* One request: _Change.run. */
proctype Change(byte me) {
    byte in_doubt;              /* the ballot of its first accept, while any of them may be chosen */
    byte last_sent;             /* that of its last accept; NONE if `bases` is empty */
    int first_base, last_base;  /* the histories of the values that these accepts would replace */
    do
    :: atomic {
        if
        :: last_ballot <= BALLOTS -> last_ballot++
        :: in_doubt == NONE || !ON(REG_3_GIVE_UP) -> goto unchanged  /* Unavailable, Full, ReadOnly, ShardGateRefused */
        :: last_sent != NONE ->                                      /* _look_for_outcome */
            ask_majority();
            WHEN(!chosen || TOO_SHORT || ON(REG_3_SUPERSEDE) && best.ballot < last_sent, goto retry);
            WHEN(IS_APPLIED, goto done);
            FORGET_BASES;                                            /* `in_doubt` stays until a prepare shows the floor */
            goto retry
        fi;

        /* _attempt: prepare, and find out what became of the accepts in doubt. */
        ask_majority();
        WHEN(in_doubt != NONE && ON(FLOOR_4) && floor >= in_doubt, goto unknown);
        WHEN(last_sent == NONE, in_doubt = NONE);
        WHEN(in_doubt != NONE && TOO_SHORT, goto unknown);
        WHEN(in_doubt != NONE && IS_APPLIED, goto found);
        WHEN(chosen && REQUIRE(REG_3_SUPERSEDE, best.ballot > last_sent), in_doubt = NONE; FORGET_BASES);
        WHEN(in_doubt != NONE, chosen = false);

        /* The other coordinator may have made the change. */
        WHEN(LOOKS_FOR_REPEAT && ON(REG_4) && NAMES(OP_ID), goto found);
        WHEN(IS_FORGOTTEN && in_doubt == NONE, goto unchanged);
        WHEN(IS_FORGOTTEN || has_follows && ON(COMPLETE_4) && floor >= BEGAN, goto refuse);

        /* _decide: the judge never sees a value that includes the operation, with the exceptions named above. */
        assert(A_RETRY_COUNTS_ONCE);
        assert(A_REPEAT_COUNTS_ONCE);
        REACHED(TWICE_WITHOUT_FOLLOWS, best.made_by != 0);
        if
        :: goto refuse
        :: FULL && REQUIRE(REG_3_FULL, in_doubt == NONE) -> goto unchanged  /* _full_disk_error */
        :: base = best.ids
        fi;
        wrap(OP_ID);
        ADD(best.made_by, me);
        accept();
        WHEN(chosen, goto done);
        WHEN(MAY_BE_SHUT_OUT, EITHER(goto retry, skip));                    /* only earlier accepts stay in doubt */
        WHEN(in_doubt == NONE, in_doubt = last_ballot; first_base = base);
        last_sent = last_ballot;
        last_base = base;
        goto retry;

refuse: identity();
        WHEN(!chosen, goto retry);
        WHEN(in_doubt != NONE && ON(REG_3_FULL) && best.ballot <= last_sent, goto unknown);
        REACHED(REFUSED_AFTER_DOUBT, in_doubt != NONE);
unchanged:
        ADD(said_unchanged, me);
        goto unknown;

found:  identity();
        WHEN(!chosen, goto retry);
        REACHED(DONE_BY_RETRY, in_doubt != NONE);
done:   said_done = true;
unknown:  /* UnknownOutcome promises nothing */
        in_doubt = NONE; FORGET_BASES;
        check_promises();
        break;

retry:  check_promises()
    }
    od
}

/* All other clients, and the purge. */
proctype Others() {
    do
    :: atomic {
        last_ballot <= BALLOTS ->
        last_ballot++;
        ask_majority();
        if
        :: wrap(next_id); next_id++
        :: !NAMES(1) -> wrap(1)  /* late repeats */
        :: !NAMES(2) -> wrap(2)
        :: KEPT > 2 && !NAMES(3) -> wrap(3)
        :: !chosen  /* a read repair */
        fi;
        accept();
        check_promises()
    }
    :: d_step { rows[0].tombstone && SAME_ROWS -> agreed_floor = MAX(agreed_floor, rows[0].ballot) }
    :: atomic {  /* Each owner removes its tombstone in its own time (FLOOR-3). */
        agreed_floor != NONE ->
        select (i : 0 .. 2);
        floors[i] = agreed_floor;
        WHEN(rows[i].ballot == agreed_floor, rows[i].ballot = NONE; rows[i].ids = 0);
        check_promises()
    }
    od
}

/* `follows` matters only if there is a second request. */
init {
    atomic {
        for (i : 0 .. 2) {
            rows[i].ballot = 1;
            rows[i].ids = FOLLOWS;
            rows[i].tombstone = PURGE
        }
        WHEN(REQUESTS > 1, EITHER(has_follows = true, skip); run Change(2));
        run Change(1);
        run Others()
    }
}
