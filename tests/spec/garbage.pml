/* Chunks, references and garbage collection: one chunk, and one key whose versions consist of that chunk.
   A put opens an attempt, has the chunk's owners store a reference that names the attempt, and then proposes a head.
   References are dropped when their attempt is dead, and bytes when they have no reference. From
   peer/replication/garbage/{garbage,attempts,attempt_state,orphans}.py, peer/replication/chunks/{store,refer,put}.py,
   peer/objects/commit.py and peer/objects/versions/history.py.

   Promise: while the head or a version in history names the chunk, a majority of its owners has the bytes.
   Faults: each process may pause between two steps, for any time. A coordinator may crash, give up, or be left out of
   the ring, and its accept may be chosen afterwards. Messages about chunks are lost, late or repeated.
   Clocks: the promise depends on no timeout, so the model has no grace period. `--garbage-after` only protects a reader
   of a version that is gone, on the assumption that it finishes in that time. A slower download or copy fails.
   Constants: the chunk's OWNERS, the PUTS of it, and 0 or 1 DELETIONS. With VERSIONS the bucket keeps versions.

   Simplifications:
   - Registers are linearizable. An accept in flight may be chosen at any time, until another one is chosen.
   - Disks keep what they commit. There are no fallbacks, changes of owners, fragments, manifests, parts or restores.
   - A copy is a put that only adds references, a renewed attempt is another put, and a repair is a put's late message.
   - All peers know a dead attempt at once, and an owner removes an orphan without asking the others. The code waits.
   - A removal, `settle`, `tidy` and `note_copy` are one step each; tools/lab/sim/versions checks their inner steps.
   - `History.swap` and `renew`, VERSION-9, and writes that are confirmed later (CONFIRM-1) are left out. No commit fails.
   - A copy in history still counts after the head has changed back, unlike in VERSION-2. That allows more runs.
   - A deletion writes a version without chunks, which stays in the head. Any version may succeed a removed one. */

#include "rules.h"

#ifndef OWNERS
#define OWNERS 1
#endif
#ifndef PUTS
#define PUTS 2
#endif
#ifndef DELETIONS
#define DELETIONS 1
#endif
#ifndef VERSIONS
#define VERSIONS 0
#endif

mtype:rule = {
    QUORUM,          /* Put.run: a head is proposed only when bytes and reference are durable on a majority. */
    ATTEMPT_1,       /* Only its coordinator can say that an attempt is over, because it may pause for any time. */
    ATTEMPT_2,       /* A peer outside the ring coordinates nothing, because the others take its attempts as over. */
    ATTEMPT_3,       /* The collector makes an identity change, because an accept can still be chosen after a read. */
    ATTEMPT_4,       /* A peer that was left out of an epoch ends its attempts, because their chunks may be gone. */
    STATE_1,         /* A replaced attempt is reported only when the accept is chosen, because that may never happen. */
    STATE_1_ONCE,    /* A coordinator that retries finds its operation in the value, and does not write it again. */
    STATE_1_KEPT,    /* Commit._accepted: a replaced version is not reported if history keeps it. */
    VERSION_4,       /* A row changes only while it is older than the reading of the head. That keeps out late copies. */
    VERSION_8,       /* The collector asks the head first, then history, because versions move in that direction. */
    VERSION_8_STAYS, /* _judge_replaced: a version that returns to the head keeps its row, where a collector may look. */
    CHUNK_7,         /* The removal of a chunk checks for references again, because one may have come meanwhile. */
    CHUNK_7_PENDING, /* References that are being committed count, too. */
    CHUNK_7_LOCK     /* New references wait until a removal is durable, and then find the chunk missing. */
};
mtype:goal = {
    LATE_COMMIT,     /* A head takes effect after its attempt is over. */
    SHARED,          /* A dead attempt's reference is dropped, while the head of another attempt names the chunk. */
    COLLECTED        /* An owner deletes the bytes of a deleted object. */
};
mtype:phase = { OPEN, LEFT_OUT, OVER }; /* LEFT_OUT: open at a coordinator that is no longer in the ring. */

/* A version has the number of its attempt. Its payload is that number, plus RETAGGED while it has other tags. */
#define NONE             0
#define DELETION         (PUTS + 1)
#define RETAGGED         8
#define VERSION(payload) ((payload) % RETAGGED)
#define NULL_ROW         0
#define ROW(payload)     (HAS(null_versions, VERSION(payload)) -> NULL_ROW : VERSION(payload))
#define ALL_OWNERS       (SET(OWNERS) - 1)
#define REMOVE(set, x)   set = (set) & ~SET(x)

typedef Head {
    byte payload;
    bool kept;       /* The flag KEPT: history has the same payload. */
    bool unsettled;  /* The version in `payload` is removed, but its row may still exist (VERSION-5). */
    byte in_flight   /* The attempts with an accept that can still be chosen. */
};
typedef Row {
    byte payload;
    byte older_than  /* The writers that have read the head since the row's last change. */
};
typedef ChunkStore {
    byte references; /* The attempts with a durable reference. */
    byte pending;    /* The attempts whose reference is being committed. */
    bool locked      /* The deletion of the chunk's row is being committed. */
};

Head head;
Row history[DELETION + 1];
ChunkStore store[OWNERS];
byte holders;                    /* The owners that have the bytes. */
mtype:phase phase[DELETION + 1]; /* By attempt; NONE before it is issued. */
byte stored_on[DELETION + 1];    /* By attempt, the owners that have acknowledged the chunk. */
byte null_versions;              /* The attempts whose versions have no id, and so share one row. */
byte dead;                       /* The attempts that are held to be dead. */

#define HAS_VERSION         (head.payload != NONE && !head.unsettled)
#define IN_HEAD(attempt)    (HAS_VERSION && VERSION(head.payload) == attempt)
#define IN_HISTORY(attempt) (VERSION(history[ROW(attempt)].payload) == attempt)
/* A row does not count while the head has a version, or the removal of one, that belongs in this row. */
#define IS_HIDDEN(attempt)  (head.payload != NONE && ROW(head.payload) == ROW(attempt))
#define IS_NAMED(attempt)   (IN_HEAD(attempt) || (IN_HISTORY(attempt) && !IS_HIDDEN(attempt)))

inline report_if(is_garbage, old) {
    dead = dead | ((is_garbage) && old != NONE -> SET(VERSION(old)) : 0)
}

inline write_head(value, is_kept, is_unsettled) {
    head.payload = value;
    head.kept = is_kept;
    head.unsettled = is_unsettled;
    head.in_flight = 0
}

/* History._alter: what the row held is garbage, unless it is the version `stands`. */
inline write_row(index, value, stands) {
    report_if(VERSION(history[index].payload) != VERSION(stands), history[index].payload);
    history[index].payload = value;
    history[index].older_than = 0
}

#define MAY_PROPOSE   (!head.unsettled && (phase[attempt] == OPEN || (phase[attempt] == LEFT_OUT && !ON(ATTEMPT_2))))
#define IS_KEPT       (head.kept || head.payload == kept)
#define NEEDS_KEEPING (VERSIONS && HAS_VERSION && !IS_KEPT && ROW(head.payload) != ROW(attempt))

/* A put or a deletion: Chunks.put, then Commit.run. */
proctype Writer(byte attempt) {
    byte kept; /* The payload that it copies into history. */
    atomic { phase[attempt] = OPEN;
        if
        :: ADD(null_versions, attempt)
        :: VERSIONS /* Versioning is enabled, not suspended. */
        fi }
    d_step { attempt == DELETION || REQUIRE(QUORUM, MAJORITY(stored_on[attempt], ALL_OWNERS)) ->
        stored_on[attempt] = ALL_OWNERS } /* Further answers make no difference. */
    do
    :: d_step { MAY_PROPOSE && NEEDS_KEEPING ->
           kept = head.payload;
           ADD(history[ROW(kept)].older_than, attempt) }
       if /* History.keep, whose accept may be late, too. */
       :: d_step { REQUIRE(VERSION_4, HAS(history[ROW(kept)].older_than, attempt)) -> write_row(ROW(kept), kept, kept) }
       :: d_step { !HAS(history[ROW(kept)].older_than, attempt) ->
              kept = (history[ROW(kept)].payload == kept -> kept : NONE) }
       fi
    :: d_step { MAY_PROPOSE && !NEEDS_KEEPING ->
           ADD(head.in_flight, attempt);
           report_if(!ON(STATE_1) && !IS_KEPT, head.payload) }
    :: atomic { HAS(head.in_flight, attempt) -> /* The accept is chosen, whatever has become of its coordinator. */
           REACHED(LATE_COMMIT, phase[attempt] == OVER);
           report_if(REQUIRE(STATE_1_KEPT, !IS_KEPT) && !IN_HEAD(attempt), head.payload);
           write_head(attempt, false, false);
           kept = NONE;
           if
           :: ON(STATE_1_ONCE) -> break
           :: else
           fi }
    od
}

/* How the attempt of a put ends, at any moment. */
proctype Attempt(byte attempt) {
    do
    :: d_step { phase[attempt] == OPEN -> phase[attempt] = OVER } /* Its coordinator returns, gives up, or restarts. */
    :: d_step { phase[attempt] == OPEN -> phase[attempt] = LEFT_OUT }
    :: d_step { phase[attempt] == LEFT_OUT -> phase[attempt] = (ON(ATTEMPT_4) -> OVER : OPEN) } /* It joins again. */
    od
}

/* AttemptStates.are_dead (STATE-2). It may be asked about any attempt, at any time. */
proctype Collector(byte attempt) {
    bool named;
    do
    :: d_step { phase[attempt] != NONE && REQUIRE(ATTEMPT_1, phase[attempt] != OPEN) && !HAS(dead, attempt) ->
           named = !ON(VERSION_8) && IN_HISTORY(attempt) } /* Without VERSION-8 it asks history first. */
       d_step { head.in_flight = (ON(ATTEMPT_3) -> 0 : head.in_flight);
           named = named || IN_HEAD(attempt) || head.unsettled } /* An unsettled head counts as naming every attempt. */
       d_step { report_if(!named && REQUIRE(VERSION_8, !IN_HISTORY(attempt)), attempt);
           named = false }
    od
}

/* What an owner does with the reference of one attempt. */
proctype Reference(byte owner; byte attempt) {
    do
    :: d_step { phase[attempt] != NONE && REQUIRE(CHUNK_7_LOCK, !store[owner].locked) ->
           ADD(holders, owner); /* ChunkStore.refer; if the bytes are missing, ChunkStore.commit. */
           ADD(store[owner].pending, attempt) }
    :: d_step { HAS(store[owner].pending, attempt) -> /* The commit is durable, and is acknowledged. */
           REMOVE(store[owner].pending, attempt);
           ADD(store[owner].references, attempt);
           ADD(stored_on[attempt], owner) }
    :: d_step { HAS(dead, attempt) && HAS(store[owner].references, attempt) -> /* Garbage.on_drop (GARBAGE-1) */
           REMOVE(store[owner].references, attempt);
           REACHED(SHARED, IN_HEAD(PUTS) && attempt != PUTS) }
    od
}

#define IS_REFERENCED (store[owner].references != 0 || (ON(CHUNK_7_PENDING) && store[owner].pending != 0))

/* Orphans._check finds a chunk without references, and later calls ChunkStore.remove (GARBAGE-2). */
proctype Orphans(byte owner) {
    do
    :: HAS(holders, owner) && !IS_REFERENCED ->
       if
       :: IS_REFERENCED /* The chunk stays. */
       :: d_step { REQUIRE(CHUNK_7, !IS_REFERENCED) -> store[owner].locked = true }
          d_step { REMOVE(holders, owner);
              store[owner].locked = false;
              REACHED(COLLECTED, IN_HEAD(DELETION) && phase[1] == OPEN) } /* So the deletion has replaced attempt 1. */
       fi
    od
}

#define HEAD_ROW    history[ROW(head.payload)]
#define ROW_DIFFERS (HEAD_ROW.payload != NONE && HEAD_ROW.payload != head.payload)
#define IS_OWN_ROW  (VERSION(HEAD_ROW.payload) == VERSION(head.payload))

/* What clients and upkeep do with versions, in any order and any number of times. */
proctype Versions(byte row) {
    do
    :: d_step { HAS_VERSION && ROW(head.payload) == row -> /* History.remove, of the current version */
           report_if(true, head.payload);
           write_head(head.payload, false, true) }
    :: d_step { HAS_VERSION && ROW(head.payload) != row && history[row].payload != NONE -> /* The same, of an old one */
           write_row(row, NONE, NONE) }
    :: d_step { head.unsettled -> /* History.settle: the version in this row, if any, becomes current. */
           write_row(ROW(head.payload), NONE, NONE);
           write_head(history[row].payload, history[row].payload != NONE, false) }
    :: d_step { HAS_VERSION && VERSION(head.payload) != DELETION -> /* History.describe changes the tags. */
           write_head(head.payload ^ RETAGGED, false, false) }
    :: d_step { HAS_VERSION && ROW(head.payload) == NULL_ROW && ROW_DIFFERS -> /* History.tidy */
           if
           :: ON(VERSION_8_STAYS) && IS_OWN_ROW -> write_row(NULL_ROW, head.payload, head.payload)
           :: else -> write_row(NULL_ROW, NONE, head.payload)
           fi }
    :: d_step { HAS_VERSION && !head.kept && HEAD_ROW.payload != NONE -> /* History.note_copy */
           write_row(ROW(head.payload), head.payload, head.payload);
           write_head(head.payload, true, false) }
    od
}

proctype Promise(byte attempt) {
    bool named_chunk_is_on_a_majority = false;
    d_step { IS_NAMED(attempt) && !MAJORITY(holders, ALL_OWNERS) -> assert(named_chunk_is_on_a_majority) }
}

init {
    byte attempt, owner, row;
    atomic {
        for (attempt : 1 .. PUTS) {
            run Writer(attempt);
            run Attempt(attempt);
            run Collector(attempt);
            run Promise(attempt)
        }
        if
        :: DELETIONS -> run Writer(DELETION)
        :: else
        fi;
        for (owner : 0 .. OWNERS - 1) {
            run Orphans(owner);
            for (attempt : 1 .. PUTS) {
                run Reference(owner, attempt)
            }
        }
        for (row : NULL_ROW .. (VERSIONS -> DELETION : -1)) {
            run Versions(row)
        }
    }
}
