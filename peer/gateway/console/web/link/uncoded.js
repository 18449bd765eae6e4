/** The only words by which the page recognises a message: those of released peers, which have no code. This version
 * writes the same (tests/repo/test_uncoded.py). */

export const NO_MAJORITY = /^no majority/i;
export const POLICY_LINE = /\bline (\d+)/i;
/** Ends the error of a form of which some files are stored. */
export const STORED_BEFORE = /; stored before it: .*/s;
