/* An upload in parts: completions, parts that are sent again, aborts and upkeep, any of which may be interrupted.
   From peer/objects/multipart/{completion,settlement,uploads}.py and peer/objects/commit.py.

   The promises:
   - An upload makes one object at most.
   - A completion succeeds only with the object of the parts that it named.
   - After an abort has succeeded there is no object. After any answer to an abort, none is made any more.
   - A part is not accepted if the object was made before the part was stored.
   - A try that `settle` calls unmade has made no object, and never will.

   Faults: every request may stop, or stall for any time, between two steps. Clocks decide nothing here, so a try may count
   as abandoned at any moment.
   Constants: the requests, COMPLETIONS (1 or 2), PART, ABORT and UPKEEP; the TRIES that completions may begin; the WRITES of
   other clients to the key; and one PURGE.

   Simplifications:
   - Each change of a register is one step. outcomes.pml justifies that, with `follows` and `began`.
   - The upload has one part, whose bytes are OLD. PART sends NEW ones, which the second completion then names.
   - Chunks and their references are in garbage.pml.
   - A history has KEPT ids (16 in the code), and its digest is exact.
   - The head's changes are numbered. The change n has the ballot 2n, and a ballot that is issued after it is 2n + 1.
   - A completion does not renew its claim, and runs twice at most. */

#include "rules.h"

#ifndef COMPLETIONS
#define COMPLETIONS 1
#endif
#ifndef WRITES
#define WRITES 0
#endif
#ifndef TRIES
#define TRIES 2
#endif
#define KEPT 2

mtype:rule = {
    COMPLETE_1,         /* Only the request that began a try, if none has joined, may drop it without `settle`. */
    COMPLETE_2,         /* A try that finds its cancellation in the head's history makes no object. */
    COMPLETE_2_AGAIN,   /* `settle` reads the head again afterwards, since the try may have come just before. */
    COMPLETE_4_HISTORY, /* A history that may have dropped the try does not show that it is unmade. */
    COMPLETE_4_FLOOR,   /* Nor does one that may have been purged since, unless the head is older than the try... */
    COMPLETE_4_ROW,     /* ...and a head without a row has no age. */
    COMPLETE_5_JOIN,    /* A request joins only a try with the same parts. */
    COMPLETE_5_ANSWER,  /* It answers only with an object of these parts. */
    UPLOAD_2_PART,      /* A part settles a try before it is stored... */
    UPLOAD_2_AFTER,     /* ...and one that it finds afterwards. */
    UPLOAD_2_ABORT      /* So does an abort before it removes the upload. */
};
mtype:goal = { BOTH_SUCCEED, NEW_BYTES_AFTER_REOPENING, UNMADE_DESPITE_PURGE, ABORT_CANCELS };
mtype:phase = { OPEN, COMPLETING, GONE };
mtype:answer = { MADE, UNMADE, UNKNOWN };

#define WHEN(condition, action) if :: condition -> action :: else fi
#define EITHER(one, other)      if :: one :: other fi
#define OLD 1
#define NEW 2

typedef Row { mtype:phase state; byte tried };
Row row;
byte up_to_date;  /* the requests that have read the row since its last write, and whose swap would succeed */
byte part = OLD;

typedef Try {
    byte parts;
    byte since, began;           /* the head's last change when it was read, and the ballot `tried` */
    byte made_at, cancelled_at;  /* changes of the head, or 0 */
    bool called_unmade           /* ghost */
};
Try tries[TRIES + 1];
byte last_try;

/* The head. `object`: the parts of the upload's object while `made_by` finds it. */
byte changes = 1, purged_at, floor, object;
bool is_tombstone;

byte made_of, successes;  /* ghosts */
bool abort_answered;

#define NEXT_BALLOT      (2 * changes + 1)
#define HAS_ROW          (purged_at < changes)
#define NAMES(at)        (at > purged_at && changes - at < KEPT)
#define TOO_SHORT(since) (changes - purged_at >= KEPT && (since < purged_at || changes - since >= KEPT))
#define IS_OLDER(began)  (REQUIRE(COMPLETE_4_ROW, HAS_ROW) && (HAS_ROW -> 2 * changes : 0) < began)
#define MAY_HAVE_LOST(since, began) (ON(COMPLETE_4_HISTORY) && TOO_SHORT(since) || \
                                     ON(COMPLETE_4_FLOOR) && floor >= began && !IS_OLDER(began))
#define SHOWN(since, began) (NAMES(tries[seen.tried].made_at) -> MADE : (MAY_HAVE_LOST(since, began) -> UNKNOWN : UNMADE))
#define UNCHANGED        HAS(up_to_date, _pid)
#define IS_SAME_TRY      (row.state == COMPLETING && row.tried == seen.tried)

inline read_row() { seen.state = row.state; seen.tried = row.tried; ADD(up_to_date, _pid) }
inline forget_row() { seen.state = 0; seen.tried = 0; up_to_date = up_to_date & ~SET(_pid) }
inline write_row(to) { row.state = to; up_to_date = 0; WHEN(row.state != COMPLETING, row.tried = 0) }

inline cancel() {
    WHEN(!NAMES(tries[seen.tried].cancelled_at), changes++; tries[seen.tried].cancelled_at = changes)
}

/* Decides the try `seen.tried`, and then reopens or removes the upload if its row still has that try. */
inline settle() {
    atomic { outcome = SHOWN(tries[seen.tried].since, tries[seen.tried].began); read_at = changes }
    atomic { WHEN(outcome != MADE, cancel()) }
    atomic {
        WHEN(outcome == UNMADE && ON(COMPLETE_2_AGAIN), outcome = SHOWN(read_at, 2 * read_at + 1));
        WHEN(outcome == UNMADE, assert(!tries[seen.tried].made_at); tries[seen.tried].called_unmade = true);
        REACHED(UNMADE_DESPITE_PURGE, outcome == UNMADE && floor >= tries[seen.tried].began);
        read_at = 0
    }
    atomic {
        WHEN(IS_SAME_TRY, write_row((outcome == UNMADE -> OPEN : GONE)));
        outcome = 0; forget_row()
    }
}

inline begin_try() {
    last_try++;
    tries[last_try].parts = named; tries[last_try].since = read_at; tries[last_try].began = NEXT_BALLOT;
    row.tried = last_try;
    write_row(COMPLETING);
    read_row();
    is_exclusive = true; read_at = 0
}

#define MINE         tries[seen.tried]
#define IS_FORGOTTEN (TOO_SHORT(MINE.since) || floor >= MINE.began)

proctype Complete(byte named) {
    Row seen;
    mtype:answer outcome;
    byte read_at, runs;
    bool is_exclusive;
run_again:
    atomic {  /* _read_snapshot, _select_parts */
        runs < 2 -> runs++;
        forget_row(); is_exclusive = false;
        WHEN(row.state == GONE || part != named, goto find_result);
        read_at = changes
    }
    atomic {  /* Claim._take */
        if
        :: row.state == GONE -> goto find_result
        :: row.state == OPEN && last_try < TRIES -> begin_try()
        :: row.state == COMPLETING ->
            read_row(); is_exclusive = false; read_at = 0;
            WHEN(MINE.parts != named && ON(COMPLETE_5_JOIN), goto interrupted);
            write_row(COMPLETING); read_row()
        fi
    }
commit:
    atomic {
        WHEN(NAMES(MINE.made_at), goto done);
        WHEN(IS_FORGOTTEN, goto follow_newest);
        WHEN(ON(COMPLETE_2) && NAMES(MINE.cancelled_at), goto interrupted);
        if
        :: goto refused  /* a condition, a quota, or no majority */
        :: assert(!made_of && !abort_answered && !MINE.called_unmade);
           REACHED(NEW_BYTES_AFTER_REOPENING, named == NEW && tries[1].parts == OLD && tries[1].called_unmade);
           changes++; MINE.made_at = changes; is_tombstone = false;
           object = named; made_of = named
        fi
    }
done:
    atomic {  /* If the object is gone, the answer is the head that this request has built. */
        WHEN(object, goto find_result);
        goto succeed
    }
follow_newest:
    read_at = changes;
    atomic {
        if
        :: REQUIRE(COMPLETE_1, is_exclusive && UNCHANGED) && IS_SAME_TRY -> last_try < TRIES -> begin_try(); goto commit
        :: else -> read_at = 0; goto interrupted
        fi
    }
interrupted:
    WHEN(IS_SAME_TRY, settle());
    goto run_again;
refused:
    atomic { WHEN(REQUIRE(COMPLETE_1, is_exclusive && UNCHANGED) && IS_SAME_TRY, write_row(OPEN)) }
find_result:
    atomic { WHEN(!object || ON(COMPLETE_5_ANSWER) && object != named, goto stop) }
succeed:
    atomic {
        assert(made_of == named);
        successes++;
        REACHED(BOTH_SUCCEED, successes == 2);
        WHEN(row.state != GONE, write_row(GONE))
    }
stop:
    atomic { forget_row(); named = 0; read_at = 0; runs = 0; is_exclusive = false }
}

/* Multipart._check_open, then _commit_part. */
proctype Part() {
    Row seen;
    mtype:answer outcome;
    byte read_at;
    bool is_late;
    atomic { is_late = made_of; read_row() }
    WHEN(seen.state == COMPLETING && ON(UPLOAD_2_PART), settle(); atomic { read_row() });
    seen.state == OPEN || seen.state == COMPLETING && !ON(UPLOAD_2_PART);
    atomic { assert(!is_late); part = NEW; is_late = made_of; forget_row() }
    atomic { read_row() }
    WHEN(seen.state == COMPLETING && ON(UPLOAD_2_AFTER), settle(); atomic { read_row() });
    atomic { assert(seen.state == GONE || !is_late); is_late = false; forget_row() }
}

proctype Abort() {
    Row seen;
    mtype:answer outcome;
    byte read_at;
    do
    :: atomic { read_row() }
       if
       :: seen.state == GONE -> break
       :: seen.state == COMPLETING && ON(UPLOAD_2_ABORT) -> settle()
       :: else ->
           atomic {
               WHEN(UNCHANGED,
                    assert(!made_of); REACHED(ABORT_CANCELS, tries[1].called_unmade); write_row(GONE); break)
           }
       fi
    od;
    abort_answered = true
}

proctype Upkeep() {
    Row seen;
    mtype:answer outcome;
    byte read_at;
    atomic { row.state == COMPLETING -> read_row() }
    settle()
}

/* Other clients put or delete the key; its bucket may keep the object as a version. The floor rises for any key of the
   partition. */
proctype Others() {
    byte writes;
    do
    :: atomic {
        writes < WRITES -> writes++; changes++;
#ifdef PURGE
        EITHER(is_tombstone = true, is_tombstone = false);
#endif
        EITHER(object = 0, skip)
    }
#ifdef PURGE
    :: atomic { !floor -> floor = NEXT_BALLOT; WHEN(is_tombstone, purged_at = changes) }
#endif
    od
}

#ifdef PART
#define SECOND NEW
#else
#define SECOND OLD
#endif

init {
    atomic {
        row.state = OPEN;
        EITHER(purged_at = 1; is_tombstone = true, skip);  /* The key is new, or it has an object. */
        run Complete(OLD);
        WHEN(COMPLETIONS > 1, run Complete(SECOND));
#ifdef PART
        run Part();
#endif
#ifdef ABORT
        run Abort();
#endif
#ifdef UPKEEP
        run Upkeep();
#endif
        run Others()
    }
}
