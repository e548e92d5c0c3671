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

const MAX_TAGS = 600; // One message could otherwise have thousands of elements, and a few would freeze the page.

export function Markdown({ text }: { text: string }) {
  const html = markdown.render(text);
  if (html.split('<').length > MAX_TAGS) {
    return <div className="markdown plain">{text}</div>;
  }
  return <div className="markdown" dangerouslySetInnerHTML={{ __html: html }} />;
}
