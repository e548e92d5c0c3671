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
      title="Send again" wide={letters.length > 1} close={close}
      sql={found.map(({ key, letter }) =>
        `PUBLISH TO ${quotePath(letter.topic_id)}${key === null ? '' : ` KEY ${quoteText(key)}`} VALUE ${
          quoteText(letter.payload!)}`).join(';\n')}
    >
      <p>
        {letters.length === 1 ? 'It goes' : `${counted(letters.length, 'message')} go`} to the end of{' '}
        {topics.join(' and ')}, for every group that reads there. What lies here stays.
      </p>
    </Act>
  );
}
