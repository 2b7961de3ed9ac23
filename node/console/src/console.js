// What the pages cannot do alone: local times, copying, live figures, and going on when a node or a login ends.
'use strict';
(() => {
  const all = (selector, root = document) => [...root.querySelectorAll(selector)];
  const facts = document.getElementById('facts');
  const { mode, root, login, who, node, others } = facts.dataset;
  const text = (element, ...parts) => element.replaceChildren(...parts);
  const link = (words, href) => Object.assign(document.createElement('a'), { textContent: words, href });

  // ---- times ----

  const MONTHS = 'Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec'.split(' ');
  function local(at, withSeconds) {
    const now = new Date();
    const day = at.toDateString() === now.toDateString() ? '' : `${at.getDate()} ${MONTHS[at.getMonth()]} `;
    const year = at.getFullYear() === now.getFullYear() ? '' : `${at.getFullYear()} `;
    return day + year + at.toTimeString().slice(0, withSeconds ? 8 : 5);
  }

  function prepare(page) {
    for (const time of all('time[datetime]', page)) {
      const words = local(new Date(time.dateTime), 'seconds' in time.dataset);
      if (time.textContent !== words) time.textContent = words;
      time.title = time.dateTime;
    }
    for (const button of all('.copy button', page)) button.hidden = false;
  }

  // ---- copying ----

  document.addEventListener('click', async ({ target }) => {
    if (!target.matches('.copy button')) return;
    const code = target.parentNode.querySelector('code');
    // Over plain HTTP browsers allow only the old way.
    const byHand = () => {
      getSelection().selectAllChildren(code);
      return document.execCommand('copy') && (getSelection().removeAllRanges(), true);
    };
    const done = await (navigator.clipboard?.writeText(code.textContent).then(() => true, byHand) ?? byHand());
    text(target, done ? 'Copied' : 'Selected');
    setTimeout(() => text(target, 'Copy'), 2000);
  });

  // ---- what was typed comes back after a new login ----

  const fields = () => all('main :is(input, textarea, select)[name]:not([name=form_key], [type=checkbox], [type=radio])');
  let hasTyped = false;
  function keepTyped() {
    if (mode === 'login') return sessionStorage.setItem('trow back', 'yes');
    document.addEventListener('input', () => {
      hasTyped = true;
      const typed = { path: location.pathname, who, values: fields().map(field => [field.name, field.value]) };
      sessionStorage.setItem('trow typed', JSON.stringify(typed));
    });
    const typed = JSON.parse(sessionStorage.getItem('trow typed'));
    const isBack = sessionStorage.getItem('trow back') && typed?.path === location.pathname && typed.who === who;
    sessionStorage.removeItem('trow back');
    if (!isBack) return sessionStorage.removeItem('trow typed');
    for (const field of fields()) {
      const at = typed.values.findIndex(([name]) => name === field.name);
      if (at >= 0) field.value = typed.values.splice(at, 1)[0][1];
    }
    hasTyped = true;
  }

  // ---- live figures ----

  let answeredAt = new Date(), touchedAt = Date.now(), wholeAt = Date.now(), failures = 0, strangers = 0, timer, isAsking = false;

  function say(...parts) {
    const said = document.getElementById('said');
    const notice = Object.assign(document.createElement('p'), { className: 'notice' });
    text(notice, ...parts);
    if (notice.textContent !== said.textContent) text(said, ...(parts.length ? [notice] : []));
  }

  // Moves the focus to the same link or button of the new part, if it still has that.
  function replace(part, next) {
    const focused = part.contains(document.activeElement) && document.activeElement;
    part.replaceWith(next);
    if (!focused) return;
    const places = all('a[href], button, summary', next);
    const isSame = it => it.getAttribute('href') === focused.getAttribute('href') && it.textContent === focused.textContent;
    (places.find(isSame) ?? places[0])?.focus({ preventScroll: true });
  }

  const subject = part => part.closest('[data-subject]')?.dataset.subject;

  // Only a whole page has the parts that are slow to render.
  function update(page, isWhole) {
    // After midnight, the times that stay need their dates.
    [document, page].forEach(prepare);
    document.title = page.title;
    const selection = getSelection();
    let isPaused = false;
    for (const part of all('[data-live][id]')) {
      const next = page.getElementById(part.id);
      const isEdited = part.contains(document.activeElement) && document.activeElement.matches('input, select, textarea');
      if (!next && isWhole && part.dataset.live === 'optional') part.remove();
      if (!next || part.isEqualNode(next)) continue;
      // After a tag has moved, the rest of the page still describes the previous image.
      if (subject(part) !== subject(next)) continue;
      // The slow parts were rendered with or without a quorum, too.
      if (part.id === 'stale') wholeAt = 0;
      if (isEdited || (!selection.isCollapsed && selection.containsNode(part, true))) isPaused = true;
      else replace(part, next);
    }
    say(...(isPaused ? ['Part of this page is not updated while you select text or edit a field there.'] : []));
    // After a new login in another tab.
    const key = page.querySelector('[name=form_key]');
    if (key) for (const field of all('[name=form_key]')) field.value = key.value;
    const [shown, next] = [document, page].map(either => either.getElementById('newer'));
    if (shown && next && ['mark', 'newest'].some(it => next.dataset[it] !== shown.dataset[it]) && !shown.contains(document.activeElement)) {
      const { mark, one, many } = shown.dataset, more = next.dataset.mark - mark;
      const words = one && more > 0 ? `${more} newer ${more === 1 ? one : many}` : 'This page has changed: refresh';
      text(shown, link(words, location.pathname + location.search));
      shown.hidden = false;
    }
  }

  function answered(page, isWhole) {
    const now = page.getElementById('facts');
    const asItWas = `Last updated at ${local(answeredAt, true)}. `;
    // During an upgrade nodes of two versions answer in turn, and their parts must not be mixed.
    strangers = now.content === facts.content ? 0 : strangers + 1;
    if (mode === 'waiting') return now.dataset.mode === 'waiting' || location.reload();
    if (now.dataset.mode === 'login' || now.dataset.who !== who) {
      return say('Your session has ended or changed. ', asItWas, link('Log in again', login));
    }
    if (now.dataset.mode !== 'live') return say(`${page.querySelector('h1').textContent} `, asItWas, link('Reload', ''));
    if (strangers >= 3) return hasTyped ? say('Trow was upgraded. ', asItWas, link('Reload', '')) : location.reload();
    if (strangers > 0) return;
    if (page.getElementById('answered')) answeredAt = new Date();
    update(page, isWhole);
  }

  async function unanswered() {
    const nodes = JSON.parse(others);
    const words = `${nodes.length ? node : 'Trow'} is unreachable. Last updated at ${local(answeredAt, true)}. `;
    const ask = async ([name, address]) => {
      const probe = Object.assign(new URL(`${root}icon.svg`, location), { host: address });
      await fetch(probe, { mode: 'no-cors', cache: 'no-store', signal: AbortSignal.timeout(2000) });
      return [name, Object.assign(new URL(location), { host: address })];
    };
    const [name, there] = await Promise.any(nodes.map(ask)).catch(() => []);
    if (there && !hasTyped) location.replace(there);
    else say(words, ...(there ? [link(`Switch to ${name}`, there)] : []));
  }

  async function poll() {
    clearTimeout(timer);
    if (document.hidden || isAsking) return;
    isAsking = true;
    // A node that has stopped answers nothing at all, so the second try waits less.
    const signal = AbortSignal.timeout(failures === 1 ? 4000 : 8000);
    const isWhole = failures === 0 && Date.now() - wholeAt > 60000;
    if (isWhole) wholeAt = Date.now();
    const html = await fetch(location, { headers: { 'Trow-Poll': isWhole ? 'whole' : '1' }, signal }).then(reply => reply.text()).catch(() => '');
    // A proxy's error page is not read: its styles are against our policy.
    const page = html.includes('name="trow"') && new DOMParser().parseFromString(html, 'text/html');
    failures = page ? 0 : failures + 1;
    if (page) answered(page, isWhole);
    else if (failures >= 2) await unanswered();
    isAsking = false;
    timer = setTimeout(poll, failures === 1 ? 1000 : Date.now() - touchedAt > 600000 ? 30000 : 5000);
  }

  prepare(document);
  if (mode === 'live' || mode === 'waiting') {
    for (const event of ['pointermove', 'pointerdown', 'keydown']) addEventListener(event, () => { touchedAt = Date.now(); });
    document.addEventListener('visibilitychange', poll);
    timer = setTimeout(poll, 5000);
  }
  // Last, since a browser may refuse the storage.
  keepTyped();
})();
