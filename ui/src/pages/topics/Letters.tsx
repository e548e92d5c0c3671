// Republishes dead letters to their original topics.
import { quotePath, quoteText } from '../../data/catalog.js';
import { counted } from '../../data/words.js';
import { Act } from '../../parts/Act.js';
import { letterOf, type Message } from './topics.js';

export function SendAgain({ letters, close }: { letters: readonly Message[]; close: () => void }) {
  const found = letters.map((message) => ({ key: message.key, letter: letterOf(message)! }));
  const topics = [...new Set(found.map(({ letter }) => letter.topic_id))];
  return (
    <Act
      title="Republish" wide={letters.length > 1} close={close}
      sql={found.map(({ key, letter }) =>
        `PUBLISH TO ${quotePath(letter.topic_id)}${key === null ? '' : ` KEY ${quoteText(key)}`} VALUE ${
          quoteText(letter.payload!)}`).join(';\n')}
    >
      <p>
        {counted(letters.length, 'message')} will be appended to {topics.join(' and ')}, for all consumer groups.
        The dead letters are kept.
      </p>
    </Act>
  );
}
