// Headless Chromium for the browser tests. CHROMIUM names it if it isn't on the PATH.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";
import { DEADLINE_MS } from "./nodes.js";

export function launch() {
  const candidates = process.env.PATH.split(delimiter).map((dir) => join(dir, "chromium"));
  const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
  assert.ok(executablePath, "Chromium isn't installed: put it on the PATH, or set CHROMIUM");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
}

/**
 * Opens `url` in a fresh profile. The test `t` fails if the page logs an error that `expectedErrors` doesn't
 * match, opens an alert, or loads anything from another host.
 */
export async function open(t, browser, url, { expectedErrors, ...options } = {}) {
  const context = await browser.newContext({ viewport: { width: 1360, height: 900 }, locale: "en-US", ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  const problems = [];
  page.on("console", (message) => {
    if (["error", "warning"].includes(message.type()) && !expectedErrors?.test(message.text())) problems.push(message.text());
  });
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("request", (request) => new URL(request.url()).host === new URL(url).host || problems.push(request.url()));
  page.on("dialog", (dialog) => {
    if (dialog.type() === "alert") problems.push(`alert: ${dialog.message()}`);
    return dialog.accept();
  });
  t.after(async () => {
    const seen = [...problems];
    await context.close();
    assert.deepEqual(seen, []);
  });
  await visit(page, url);
  return page;
}

/** Goes to a URL or a path, and waits until the page's scripts have started. */
export async function visit(page, path) {
  await page.goto(URL.canParse(path) ? path : new URL(path, page.url()).href);
  await page.locator("html[data-ready]").waitFor();
}

/** Waits until an element that matches `selector` has this text. */
export function sees(page, selector, text) {
  return page.locator(selector, { hasText: text }).first().waitFor();
}

/** Enters lines in the command line, waits until it is idle again, and returns the last reply. */
export async function enter(page, text) {
  await page.fill("#line", text);
  await page.press("#line", "Enter");
  await page.locator('#entry:not([aria-busy="true"])').waitFor();
  return page.locator("#log pre").last().textContent();
}
