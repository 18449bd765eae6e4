import { lineAt, summary } from "./statements.js";

/** @param {unknown} found @param {unknown} wanted */
function check(found, wanted) {
  if (found !== wanted) throw new Error(`${found}, not ${wanted}`);
}

Deno.test("a summary names what is allowed and denied", () => {
  const Statement = [{ Effect: "Allow", Action: "s3:*", Resource: "arn:aws:s3:::a/*" }, {
    Effect: "Deny",
    NotAction: ["s3:GetObject"],
    Resource: "*",
  }];
  check(
    summary(`\ufeff${JSON.stringify({ Statement })}`),
    "Allows every action on a/*. Denies all but GetObject on everything.",
  );
  check(summary("{"), "");
});

Deno.test("the line that a message names is found", () => {
  const text = '{\n  "a": 1,\n}';
  const line = lineAt(text, "Line 2, statement 1, a: unknown");
  check(text.slice(line?.from, line?.to), '"a": 1,');
  check(lineAt(text, "Line 9"), null);
  check(lineAt(text, "No peer answers."), null);
});
