// Highlights code with the common grammars of highlight.js. style.css has the colors.
import { toJsxRuntime } from 'hast-util-to-jsx-runtime';
import { common, createLowlight } from 'lowlight';
import { memo } from 'react';
import * as runtime from 'react/jsx-runtime';

const lowlight = createLowlight(common);

export default memo(({ text, language }: { text: string; language: string }) =>
  lowlight.registered(language) ? toJsxRuntime(lowlight.highlight(language, text), runtime) : text,
);
