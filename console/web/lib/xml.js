// Reads and changes attributes in the text of an XML file, so that its comments and its layout stay. The daemon checks the result.

/** @typedef {{name: string, text: string, at: number}} Tag */

const MARKUP = /<!--.*?-->|<!\[CDATA\[.*?\]\]>|<([\w-]+)(?:\s+[\w:-]+\s*=\s*(?:"[^"]*"|'[^']*'))*/gs;
const ATTRIBUTE = /(\s+)([\w:-]+)\s*=\s*("[^"]*"|'[^']*')/g;
/** @type {Record<string, string>} */
const ENTITIES = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&apos;" };

/** @param {string} entity */
function signOf(entity) {
  const code = Number(`0${entity.slice(2, -1)}`);
  if (entity[1] === "#" && code <= 0x10ffff) return String.fromCodePoint(code);
  return Object.keys(ENTITIES).find((sign) => ENTITIES[sign] === entity) ?? entity;
}

/**
 * The start tags of this name, each up to its last attribute.
 * @param {string} xml
 * @param {string} name
 * @returns {Tag[]}
 */
export const tagsOf = (xml, name) =>
  [...xml.matchAll(MARKUP)]
    .filter((found) => found[1] === name)
    .map((found) => ({ name, text: found[0], at: found.index }));

/** @param {Tag | undefined} tag @param {string} name */
export function attributeOf(tag, name) {
  const found = [...(tag?.text ?? "").matchAll(ATTRIBUTE)].find((each) => each[2] === name);
  return found?.[3].slice(1, -1).replace(/&#?\w+;/g, signOf);
}

/**
 * @param {string} xml
 * @param {Tag} tag
 * @param {string} name
 * @param {string | undefined} value without one, the attribute goes
 */
export function withAttribute(xml, tag, name, value) {
  const written = (space = " ") =>
    value === undefined ? "" : `${space}${name}="${value.replace(/[&<"]/g, (sign) => ENTITIES[sign])}"`;
  const text =
    attributeOf(tag, name) === undefined
      ? tag.text + written()
      : tag.text.replace(ATTRIBUTE, (whole, space, each) => (each === name ? written(space) : whole));
  return xml.slice(0, tag.at) + text + xml.slice(tag.at + tag.text.length);
}
