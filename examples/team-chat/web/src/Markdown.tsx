// Renders a message as Markdown. HTML is shown as text, and an image as a link, so a message loads and runs nothing.
import MarkdownIt from 'markdown-it';

// A deeper nesting would let a message of many brackets slow down the page.
const markdown = new MarkdownIt({ html: false, linkify: true, breaks: true, maxNesting: 12 });
markdown.disable(['image', 'table', 'heading', 'lheading', 'reference']);
markdown.validateLink = (url) => /^(https?:\/\/|mailto:)/i.test(url);
markdown.renderer.rules.link_open = (tokens, i, options, _, renderer) => {
  tokens[i].attrSet('target', '_blank');
  tokens[i].attrSet('rel', 'noreferrer');
  return renderer.renderToken(tokens, i, options);
};

/** Returns a pattern for the mentions of these names, by the rules of team.find_names. The longest name wins. */
export function mentionPattern(names: string[]) {
  const escaped = names.toSorted((a, b) => b.length - a.length).map((name) => name.replace(/[$(-+.?[-^{-}]/g, '\\$&'));
  return new RegExp(`(?<![\\p{L}\\d_/\`])@(${escaped.join('|')})(?![\\p{L}\\d_-])`, 'iu');
}

type Mentions = { mentionable?: RegExp; me?: string };
markdown.renderer.rules.text = (tokens, i, _, env) => {
  const { mentionable, me } = env as Mentions;
  const { escapeHtml } = markdown.utils;
  const mark = (name: string) =>
    `<mark class="${name.toLowerCase() === me?.toLowerCase() ? 'me' : 'other'}">@${escapeHtml(name)}</mark>`;
  const parts = mentionable ? tokens[i].content.split(mentionable) : [tokens[i].content];
  return parts.map((part, n) => (n % 2 ? mark(part) : escapeHtml(part))).join(''); // Every second part is a name.
};

const MAX_TAGS = 600; // One message could otherwise have thousands of elements, and a few would freeze the page.

export function Markdown({ text, ...mentions }: { text: string } & Mentions) {
  const html = markdown.render(text, mentions);
  if (html.split('<').length > MAX_TAGS) {
    return <div className="markdown plain">{text}</div>;
  }
  return <div className="markdown" dangerouslySetInnerHTML={{ __html: html }} />;
}
