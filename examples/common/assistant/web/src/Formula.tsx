// Renders TeX with KaTeX. Without its option `trust`, a formula can contain no link, image or HTML.
import { render } from 'katex';
import 'katex/dist/katex.min.css';
import { useLayoutEffect, useRef } from 'react';
import { isCostlyTex } from './limits';

export default function Formula({ text, isBlock = false }: { text: string; isBlock?: boolean }) {
  const element = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    if (isCostlyTex(text)) {
      element.current!.textContent = text;
      return;
    }
    try {
      render(text, element.current!, { displayMode: isBlock, maxSize: 20, strict: false });
    } catch {
      element.current!.textContent = text; // The formula is invalid, or still incomplete.
    }
  }, [text, isBlock]);
  return <span className="formula" data-block={isBlock} ref={element} />;
}
