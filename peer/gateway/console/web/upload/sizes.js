/** Files larger than this are sent in parts. In bytes. */
export const LARGE = 16 * 2 ** 20;
