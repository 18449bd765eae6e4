import { same } from "../../core/same.test.js";
import { sheetOf } from "./csv.js";

/** @param {string} text @param {boolean} [cut] @param {string} [separator] */
function cells(text, cut = false, separator = undefined) {
  const { head, rows } = sheetOf(text, cut, separator);
  return [head, ...rows];
}

Deno.test("each usual separator is found, also if the others are in the cells", () => {
  for (const by of ",;\t|") {
    const rows = [["name", "note"], ["Ann", 'a, b; c\t| "d"\ne'], ["Ben", ""]];
    const text = rows.map((row) => row.map((cell) => `"${cell.replaceAll('"', '""')}"`).join(by)).join("\n");
    same(cells(text), rows);
  }
  same(cells("1,5;2,5\n3,5;4,5\n"), [null, ["1,5", "2,5"], ["3,5", "4,5"]]);
  same(cells("film,kinds\nUp,a|b\nHeat,c|d\n"), [["film", "kinds"], ["Up", "a|b"], ["Heat", "c|d"]]);
  same(cells('1,"a;b"\n2,"c;d"\n'), [null, ["1", "a;b"], ["2", "c;d"]]);
  same(cells("name\nAnn\nBen\nDoe, J\nEva\n"), [["name"], ["Ann"], ["Ben"], ["Doe, J"], ["Eva"]]);
});

Deno.test("a separator that the file names, or the user, is obeyed", () => {
  same(cells("sep=:\na:b,c\nd:e,f"), [["a", "b,c"], ["d", "e,f"]]);
  same(cells("a;b,c\nd;e,f", false, ","), [["a;b", "c"], ["d;e", "f"]]);
  same(cells("price\n1,5\n2,5\n", false, ""), [["price"], ["1,5"], ["2,5"]]);
});

Deno.test("a title stands above the table, and empty rows are left out", () => {
  const sheet = sheetOf("Costs;;\n;;\nwhat;sum;day\n\nferry;1.204,50 €;2026-01-02\n", false);
  same([sheet.notes, sheet.head, sheet.rows.length], [["Costs"], ["what", "sum", "day"], 1]);
  same(sheet.numeric, [false, true, false]);
});

Deno.test("years above other numbers are a header, and above years they are data", () => {
  same(cells("Country,2023,2024\nPeru,33.8,34.2\nMalta,2010,563")[0], ["Country", "2023", "2024"]);
  same(cells("Ann,1990,2024\nBen,1985,2021")[0], null);
  same(cells("Ann,2000,7\nBen,350,9")[0], null);
});

Deno.test("a stray quote swallows nothing, and a longer row loses nothing", () => {
  same(cells('a,b\n5" disk,"open\nx, "y, z" ,more'), [["a", "b"], ['5" disk', '"open'], ["x", "y, z", "more"]]);
  same(sheetOf("a,b\n1,2\n1,2,3", false).width, 3);
});

Deno.test("the row in which a beginning ends is not shown", () => {
  same(cells("a,b\nx,100\ny,10", true), [["a", "b"], ["x", "100"]]);
  same(cells('a,b\nx,y\nz,"one\ntwo\nthr', true), [["a", "b"], ["x", "y"]]);
  same(cells("a,b", true), [null, ["a", "b"]]);
  same(cells(""), [null]);
});

Deno.test("the commas in the values of a single column do not separate", () => {
  for (const values of [["12,50", "7,25"], ["-1.204,50 €", "3"], ["$1,204.50", "1,000,000"], ["Doe, J", "Roe, K"]]) {
    same(cells(["Title", ...values].join("\n")), [["Title"], ...values.map((value) => [value])]);
  }
  same(cells("Title\nx,y\n1,2\n3,4"), [["x", "y"], ["1", "2"], ["3", "4"]]);
  same(cells("# x and y\n1,2\n3,4"), [null, ["1", "2"], ["3", "4"]]);
});

Deno.test("a row with one cell is the heading, unless it is set apart or another heading follows", () => {
  same(cells("Name,,\nAnn,red,Oslo\nBen,blue,Rome").map((row) => row?.[0]), ["Name", "Ann", "Ben"]);
  same(cells("Name,,\nAnn,,\nBen,1,2\nEva,3,4").map((row) => row?.[0]), ["Name", "Ann", "Ben", "Eva"]);
  same(cells("Title,\n,\nname,city\nAnn,Oslo")[0], ["name", "city"]);
  same(cells("Title,\nname,age\nAnn,7")[0], ["name", "age"]);
  same(cells("\n\nname\nAnn")[0], ["name"]);
});

Deno.test("a title stands above a heading of dates, and above many empty rows", () => {
  same(cells("Trips,\nname,day\nAnn,2026-01-02\nBen,2026-02-03")[0], ["name", "day"]);
  same(cells(`Title,\n${",\n".repeat(30)}name,city\nAnn,Oslo`)[0], ["name", "city"]);
});

Deno.test("neither a very long heading nor a comment makes a single column", () => {
  same(sheetOf(`${"sample,".repeat(10_000)}x\n${"1,".repeat(10_000)}1`, false).separator, ",");
  same(cells("#x and y\n1,2\n3,4"), [null, ["1", "2"], ["3", "4"]]);
});
