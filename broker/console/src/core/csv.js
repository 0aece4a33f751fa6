// Cells of CSV files that a spreadsheet does not run.

/** A spreadsheet that splits at semicolons or tabs ignores the quotes, so those and line breaks begin a cell. */
const INNER_FORMULA = /([;\t\r\n])(?=(?:(?![\t\r\n])["\s\p{C}])*[-=+@＝＋－＠])(?!-\d+(?:\.\d+)?(?:[;\t\r\n]|$))/gu;

/** A spreadsheet runs a cell that begins like a formula, unless an apostrophe comes first. @param {string} text */
export function csvCell(text) {
	const isFormula = /^([\t\r\n]|[\s\p{C}]*[-=+@＝＋－＠])/u.test(text) && !/^-\d+(\.\d+)?$/.test(text);
	return `"${isFormula ? "'" : ""}${text.replace(INNER_FORMULA, "$1'").replaceAll('"', '""')}"`;
}
