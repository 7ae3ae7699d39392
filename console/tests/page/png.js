// Writes a PNG with a palette, which is a fraction of the size of the browser's.

import zlib from "node:zlib";

const SIGNATURE = Buffer.from("89504e470d0a1a0a", "hex");
const COLOURS_MAX = 256;

const bigEndian = (number) => Buffer.from(number.toString(16).padStart(8, "0"), "hex");
const channels = (colour) => [colour >> 16, (colour >> 8) & 255, colour & 255];

function chunk(type, ...parts) {
  const body = Buffer.concat([type, ...parts].map((part) => Buffer.from(part)));
  return Buffer.concat([bigEndian(body.length - type.length), body, bigEndian(zlib.crc32(body))]);
}

function nearest(palette, [red, green, blue]) {
  const distances = palette.map((other) => Math.hypot(red - other[0], green - other[1], blue - other[2]));
  const distance = Math.min(...distances);
  return { index: distances.indexOf(distance), distance };
}

/** Frequent colours are kept as they are; a rare one shares the place of one that looks alike. */
function choosePalette(pixels) {
  const counts = new Map();
  for (const colour of pixels) counts.set(colour, (counts.get(colour) ?? 0) + 1);
  const [palette, places] = [[], new Map()];
  for (const [colour, count] of [...counts].sort((a, b) => b[1] - a[1])) {
    const { index, distance } = nearest(palette, channels(colour));
    const isKept = palette.length < COLOURS_MAX && (count > 1000 || distance > 16);
    places.set(colour, isKept ? palette.push(channels(colour)) - 1 : index);
  }
  return { palette, places };
}

export function smallPng(width, rgba) {
  const pixels = Array.from({ length: rgba.length / 4 }, (_, index) => rgba.readUIntBE(4 * index, 3));
  const { palette, places } = choosePalette(pixels);
  // Each row begins with its filter: none.
  const rows = pixels.flatMap((colour, index) => (index % width ? places.get(colour) : [0, places.get(colour)]));
  return Buffer.concat([
    SIGNATURE,
    chunk("IHDR", bigEndian(width), bigEndian(pixels.length / width), [8, 3, 0, 0, 0]),
    chunk("PLTE", palette.flat()),
    chunk("IDAT", zlib.deflateSync(Buffer.from(rows), { level: 9 })),
    chunk("IEND"),
  ]);
}
