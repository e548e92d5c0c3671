import { render } from 'preact';
import { session, start } from './app/session.js';
import { Frame } from './frame/Frame.js';
import { Login } from './frame/Login.js';
import './look/tokens.css';
import './look/base.css';
import './look/parts.css';
import './look/frame.css';

function App() {
  const { state } = session.value;
  if (state === 'starting') {
    return null;
  }
  return state === 'in' ? <Frame /> : <Login />;
}

render(<App />, document.getElementById('app')!);
void start();
