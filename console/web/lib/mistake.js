/** An error that the page has found itself. Its message is in the reader's language. */
export class Mistake extends Error {}
