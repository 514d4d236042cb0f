// The demo's buttons that cut a region off and heal the network.

import { h, section, table } from './dom.js';

export function cuts(state, redraw) {
  const button = (label, request, disabled) => h('button', {
    type: 'button',
    disabled,
    async onclick() {
      // A node that does not answer shows in the header at the next update.
      const response = await fetch('/demo/cuts', request).catch(() => null);
      if (response?.ok) Object.assign(state, await response.json());
      redraw();
    },
  }, label);
  const isCut = region => state.cut.includes(region);
  const columns = [
    { name: 'region', of: region => region, kind: 'key' },
    { name: 'network', of: region => (isCut(region) ? h('span', { class: 'bad' }, 'cut off') : 'connected') },
    { name: 'action', of: region => button(`Cut ${region} off`, { method: 'PUT', body: region }, isCut(region)) },
  ];
  return section('Try a partition', 'In a region that is cut off, strict statements wait, and available tables go on.',
    table(columns, state.regions), h('p', null, button('Heal all cuts', { method: 'DELETE' }, state.cut.length === 0)));
}
